//! Endings of a history in which the server holds data that this client does not write.
//!
//! The store knows only the current format. It computes the results, and the expected data is then
//! adjusted.

use super::*;

impl Drawing {
    /// A string counter counts like a sorted set, and becomes one exactly when its number rises.
    pub(super) fn meets_a_legacy_counter(&mut self) {
        let ([key, _], holder) = (keys(), owner(1));
        let claim = self.claim_of(holder);
        self.ask_if(vec![], claim);
        let (name, number) = (helper(&key, "fence"), self.now + 5);
        let text = [format!("{number} ").as_bytes(), &owner(0xab).to_hex()[..]].concat();
        self.store.put_counter(&key, Counter { number, expires: self.now / 1_000 + 86_400_000 });
        let set = words([b"SET", &name, &text, b"PX", b"86400000"]);
        self.push("a legacy counter".into(), Sent::Foreign(vec![set]));
        *self.expected(&name) = Data::Text(text.clone());

        let candidate = self.pick(&[number - 1, number + 1]);
        let retention = Retention::new(Duration::from_secs(172_800));
        let carry = Carry { token: FencingToken::new(candidate), retention };
        let ttl = Ttl::unchecked(Duration::from_millis(TTLS[0]));
        let owner = self.pick(&[holder, holder, owner(2)]);
        let fence =
            Some(self.pick(&[Fence::Advance { candidate, retention }, Fence::Carry(carry)]));
        let operation = match self.chance.random_range(0..3) {
            0 => Operation::Claim { key: key.clone(), owner, ttl, fence },
            1 => Operation::Extend { key: key.clone(), owner, ttl, carry: Some(carry) },
            _ => Operation::Raise { key: key.clone(), owner, carry },
        };
        self.ask_if(vec![], operation);
        if let Some(Step { sent: Sent::Script { words, .. }, .. }) = self.history.steps.last_mut() {
            *words.last_mut().expect("the command budget") = FAR_TOO_MANY.to_string().into_bytes();
        }
        if self.store.counter(&key, self.now()).is_some_and(|counter| counter.number == number) {
            *self.expected(&name) = Data::Text(text);
        }
    }

    /// A dead waiter is skipped whose poll record is missing.
    pub(super) fn skips_a_waiter_without_record(&mut self, by_release: bool) {
        self.pass_one_of(&[130_000_000]);
        let claim = self.claim_of(owner(1));
        self.ask_if(vec![], claim);
        self.look(owner(0), None);
        self.pass_one_of(&[4_000_000]);
        self.look(owner(4), None);
        let [key, _] = keys();
        if !by_release {
            self.delete(&key);
        }
        let (name, field) = (helper(&key, "lives"), client_of(owner(0)).to_hex().to_vec());
        self.push("a lost record".into(), Sent::Foreign(vec![words([b"HDEL", &name, &field])]));
        let Data::Fields(fields) = self.expected(&name) else { panic!("not a hash") };
        fields.remove(&field).expect("its record");

        if by_release {
            let hand_over = Ttl::unchecked(Duration::from_millis(HAND_OVERS[0]));
            self.ask_if(
                vec![],
                Operation::HandOver { key, owner: owner(1), client: client(2), hand_over },
            );
        } else {
            self.look(owner(4), None);
        }
    }

    /// What the last step expects under a name.
    fn expected(&mut self, name: &[u8]) -> &mut Data {
        let step = self.history.steps.last_mut().expect("a step");
        &mut step.kept.get_mut(name).expect("an existing key").data
    }
}
