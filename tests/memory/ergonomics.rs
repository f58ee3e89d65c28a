//! The API as a service uses it: fallible work, settings from a file, messages.

use std::io;
use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Error, FencingToken, Key, NodeAddress, Redlock, Settings};
use serde_json::json;

#[derive(Debug, thiserror::Error)]
enum ServiceError {
    #[error(transparent)]
    Lock(#[from] Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[tokio::test(start_paused = true)]
async fn run_returns_lock_and_work_errors_in_one_result() -> anyhow::Result<()> {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await?;
    assert_eq!(redlock.run("k", async |_| anyhow::Ok("7".parse::<u32>()?)).await?, 7);
    assert_eq!(tokio::spawn(redlock.lock("k").run(async |_| io::Result::Ok(7))).await??, 7);

    let failing = async |_: &_| -> Result<(), ServiceError> { Err(io::Error::other("disk full"))? };
    assert!(matches!(redlock.run("k", failing).await, Err(ServiceError::Io(_))));
    let _released_after_the_failure = redlock.lock("k").without_waiting().await?;
    assert!(
        matches!(redlock.run("k", failing).await, Err(ServiceError::Lock(error)) if error.is_contention())
    );

    let lost = redlock.run("other", async |_| -> Result<(), Error> {
        cluster.nodes().iter().for_each(|node| node.crash());
        std::future::pending().await
    });
    assert!(matches!(lost.await, Err(Error::Lost { key: Some(key), .. }) if key == "other"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_computed_ttl_is_rounded_down() -> Result<(), Error> {
    let (cluster, ttl) = (MemoryCluster::new(1), Duration::from_secs(20) / 3);
    let redlock = cluster.builder().ttl(ttl).build().await?;
    let mut guard = redlock.acquire("k").await?;
    assert_eq!(cluster.node(0).remaining("k"), Some(Duration::from_millis(6_666)));
    guard.extend(ttl).await?;

    let advice = redlock.lock("long").ttl(2 * ttl).await.unwrap_err().to_string();
    assert!(
        advice.contains("long work needs no long TTL") && advice.contains("every client"),
        "{advice}"
    );
    assert!(advice.find("renews").unwrap() < advice.find("max_ttl").unwrap(), "{advice}");
    Ok(guard.release().await?)
}

#[test]
fn settings_configure_the_builder() {
    let seconds = Duration::from_secs;
    let expected = Redlock::builder()
        .nodes(NodeAddress::parse_list("a:1,b:2").unwrap())
        .prefix("app:")
        .ttl(seconds(30))
        .restart_delay(seconds(90))
        .keep_alive();
    for nodes in [json!("redis://:Zebra@a:1, b:2"), json!(["redis://:Zebra@a:1", "b:2"])] {
        let written = json!({ "nodes": nodes, "prefix": "app:", "ttl": 30, "restart-delay": "1m30s", "keep_alive": true });
        let settings: Settings = serde_json::from_value(written).unwrap();
        assert_eq!(format!("{:?}", settings.builder()), format!("{expected:?}"));
        assert!(!format!("{settings:?}").contains("Zebra"));
    }
    for wrong in
        [json!({ "tll": 1 }), json!({ "ttl": -1 }), json!({ "nodes": "redis://:Zebra/@a" })]
    {
        assert!(
            !serde_json::from_value::<Settings>(wrong).unwrap_err().to_string().contains("Zebra")
        );
    }
}

/// The environment supplies every value as text.
#[test]
fn settings_accept_numbers_and_switches_as_text() {
    let builder =
        |written| format!("{:?}", serde_json::from_value::<Settings>(written).unwrap().builder());
    let switches =
        |value| json!({ "keep_alive": value, "lazy": value, "without_restart_delay": value });

    let expected = Redlock::builder().max_in_flight(1024).wait_forever();
    assert_eq!(
        builder(json!({ "max_in_flight": "1024", "wait": "forever" })),
        format!("{expected:?}")
    );
    assert_eq!(builder(json!({ "max_in_flight": null, "wait": null })), builder(json!({})));
    assert_eq!(builder(json!({})), format!("{:?}", Redlock::builder()));
    assert_eq!(builder(json!({})), format!("{:?}", Settings::default().builder()));

    let all_on = builder(switches(json!(true)));
    let eager = format!("{:?}", Redlock::builder().keep_alive().without_restart_delay());
    assert_eq!(all_on, eager.replace("is_lazy: false", "is_lazy: true"));
    assert_ne!(all_on, eager);
    for on in [
        json!(true),
        json!("true"),
        json!(" True\r"),
        json!("yes"),
        json!("on"),
        json!("1"),
        json!(1),
    ] {
        assert_eq!(builder(switches(on)), all_on);
    }
    for off in [json!(false), json!("false"), json!("NO"), json!("off"), json!("0"), json!(0)] {
        assert_eq!(
            builder(switches(off)),
            format!("{:?}", Redlock::builder().without_keep_alive())
        );
    }

    for (wrong, expected) in [
        (json!({ "without_restart_delay": "" }), "true or false"),
        (json!({ "lazy": "maybe" }), "true or false"),
        (json!({ "max_in_flight": "-1" }), "whole number"),
        (json!({ "max_in_flight": 1.5 }), "whole number"),
        (json!({ "ttl": "forever" }), "a duration"),
        (json!({ "wait": true }), "a duration"),
    ] {
        let error = serde_json::from_value::<Settings>(wrong).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_retention_with_a_capital_m_is_read_as_minutes() {
    let settings: Settings = serde_json::from_value(json!({ "fencing_retention": "1M" })).unwrap();
    assert_eq!(settings.fencing_retention, Some(Duration::from_secs(60)));
}

#[test]
fn common_duration_formats_are_parsed() {
    for text in [
        "90",
        "90s",
        "1m30s",
        "1m 30s",
        "1.5m",
        "1.5M",
        " 90 seconds\r",
        ".025h",
        "90000ms",
        "90000000µs",
        "9e1s",
        "30s 1m",
        "0.5m60s",
    ] {
        assert_eq!(Settings::parse_duration(text), Some(Duration::from_secs(90)), "{text}");
    }
    for text in [
        "",
        "s",
        "5 parsecs",
        "-1s",
        "1e300",
        "9999999999d",
        "1.2.3",
        "1,5s",
        "1m30",
        "1 30s",
        "1m 1 30s",
        "1m -30s",
        "nan",
        "inf s",
    ] {
        assert_eq!(Settings::parse_duration(text), None, "{text}");
    }
}

#[test]
fn a_fencing_token_is_serialised_as_a_number() {
    assert_eq!(json!(FencingToken::new(7)), json!(7));
    assert_eq!(serde_json::from_str::<FencingToken>("7").unwrap(), FencingToken::new(7));
}

#[test]
fn keys_are_readable_and_cannot_control_a_terminal() {
    assert_eq!(Key::new("müller 東京 हिन्दी".as_bytes()).to_string(), "müller 東京 हिन्दी");
    assert_eq!(Key::new("\x1b\n\u{9b}\u{202e}".as_bytes()).to_string(), r"\x1b\n\u{9b}\u{202e}");
    assert_eq!(Key::new("cafe\u{301}".as_bytes()).to_string(), "cafe\u{301}");
    assert_eq!(Key::new("\u{301}a".as_bytes()).to_string(), r"\u{301}a");
    assert_eq!(Key::new(*b"a\xff").to_string(), r"a\xff");
}

/// The documented recipe: the thread owns the guard, so a cancelled handler releases nothing before
/// the work has ended.
#[tokio::test]
async fn blocking_work_that_owns_its_guard_outlives_a_cancelled_handler() {
    let redlock = MemoryCluster::new(3).builder().build().await.unwrap();
    let (started, has_started) = tokio::sync::oneshot::channel();
    let (finish, may_finish) = std::sync::mpsc::channel::<()>();
    let request = redlock.lock("report");
    let handler = tokio::spawn(async move {
        let guard = request.await?;
        let work = tokio::task::spawn_blocking(move || {
            started.send(()).unwrap();
            let _ = may_finish.recv();
            guard.is_valid()
        });
        anyhow::Ok(work.await?)
    });
    has_started.await.unwrap();

    handler.abort();
    assert!(handler.await.unwrap_err().is_cancelled());
    assert!(redlock.try_acquire("report").await.unwrap_err().is_contention());

    drop(finish);
    redlock.lock("report").await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn without_a_restart_delay_only_max_ttl_limits_a_ttl() {
    let cluster = MemoryCluster::new(3);
    let long = Duration::from_secs(600);
    let settings: Settings =
        serde_json::from_value(json!({ "without_restart_delay": true })).unwrap();
    for builder in [Redlock::builder().without_restart_delay(), settings.builder()] {
        let redlock = builder.clone().nodes(cluster.nodes()).build().await.unwrap();
        let mut guard = redlock.lock("k").ttl(long).without_waiting().await.unwrap();
        guard.extend(2 * long).await.unwrap();
        guard.release().await.unwrap();

        let limited = builder.max_ttl(long / 2).nodes(cluster.nodes()).build().await.unwrap();
        assert!(matches!(limited.lock("k").ttl(long).await, Err(AcquireError::Invalid(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn max_in_flight_comes_from_the_settings_and_must_be_positive() {
    let cluster = MemoryCluster::new(3);
    let build = async |limit: u32| {
        let settings: Settings = serde_json::from_value(json!({ "max_in_flight": limit })).unwrap();
        settings.builder().nodes(cluster.nodes()).build().await
    };
    build(1).await.unwrap();
    for limit in [0, u32::MAX] {
        let error = format!("{:#}", build(limit).await.unwrap_err());
        assert!(
            error.contains(&format!("max_in_flight is {limit}: it must be from 1 to")),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_prefix_with_stray_characters_is_refused_unless_it_is_allowed() {
    let stray = ["\"app:\"", "app: ", "app:\r", "\u{feff}app:", "app: # comment", "${APP}:"];
    let cluster = MemoryCluster::new(1);
    let builders = |prefix: &str, is_allowed: bool| {
        let settings = json!({ "prefix": prefix, "allow-unusual-prefix": is_allowed });
        let from_settings = serde_json::from_value::<Settings>(settings).unwrap().builder();
        let in_code = Redlock::builder().prefix(prefix);
        let in_code = if is_allowed { in_code.allow_unusual_prefix() } else { in_code };
        [from_settings, in_code].map(|builder| builder.nodes(cluster.nodes()))
    };

    for builder in stray.iter().flat_map(|prefix| builders(prefix, false)) {
        assert!(builder.clone().build_lazy().is_err());
        let error = builder.build().await.unwrap_err();
        assert!(matches!(error, redquorum::BuildError::UnusualPrefix { .. }), "{error:?}");
        assert!(!error.to_string().contains(['\r', '\u{feff}']), "{error:?}");
    }

    let usual = ["app:", "it's mine:", "{locks}:"].map(|prefix| (prefix, false));
    for (prefix, is_allowed) in usual.into_iter().chain(stray.map(|prefix| (prefix, true))) {
        for builder in builders(prefix, is_allowed) {
            let guard = builder.build().await.unwrap().acquire("k").await.unwrap();
            assert!(*guard.key() == *format!("{prefix}k"));
            guard.release().await.unwrap();
        }
    }
}

/// In-memory clients refuse what a production client would.
#[tokio::test(start_paused = true)]
async fn errors_that_a_test_meets_on_new_nodes_name_the_way_out() {
    let cluster = MemoryCluster::new(3);
    let in_memory = cluster.builder().build().await.unwrap();
    let too_long = in_memory.lock("k").ttl(Duration::from_secs(600)).await.unwrap_err();
    let delayed = Redlock::builder().nodes(cluster.nodes()).build().await.unwrap();
    let too_young = delayed.try_acquire("k").await.unwrap_err();
    let timed_out =
        AcquireError::TimedOut { waited: Duration::ZERO, last: Box::new(too_young.clone()) };

    for shown_to_callers in [too_young.to_string(), timed_out.to_string()] {
        assert!(!shown_to_callers.contains("without_restart_delay"), "{shown_to_callers}");
    }
    let through_anyhow =
        format!("{:#}", anyhow::Error::from(redquorum::Error::from(timed_out.clone())));
    assert_eq!(through_anyhow, format!("{timed_out:#}"));
    for error in [format!("{too_long:#}"), format!("{too_young:#}"), through_anyhow] {
        assert!(error.contains("tests") && error.contains("`without_restart_delay`"), "{error}");
    }
}
