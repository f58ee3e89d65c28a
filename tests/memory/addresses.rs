//! Addresses and lists as people write them. Nothing here connects.

use proptest::prelude::*;
use redquorum::{IntoNode, NodeAddress};

fn parsed(list: &str) -> Result<String, String> {
    match NodeAddress::parse_list(list) {
        Ok(nodes) => Ok(nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")),
        Err(error) => Err(format!("{error} {error:?}")),
    }
}

#[test]
fn common_spellings_of_a_node_list_parse_identically() {
    for list in [
        "redis://a:1,redis://b:2",
        "a:1,b:2",
        " a:1, b:2,\r\n",
        "\u{feff}a:1\nb:2",
        "\"a:1,b:2\"",
        "'a:1 b:2'",
        "\"a:1\",\"b:2\"",
        "[\"a:1\", \"b:2\"]",
        "'[\"a:1\", \"b:2\",]'",
        "[a:1, b:2]",
        "REDIS://a:1/,valkey://user:p%2Fw@b:2/0",
        "redis://a:1?db=0&ssl=false,redis://b:2?socket_timeout=5&protocol=3",
    ] {
        assert_eq!(parsed(list).as_deref(), Ok("a:1 b:2"), "{list:?}");
    }
    for (list, expected) in [
        ("redis:6379", "redis:6379"),
        ("localhost,10.0.0.1", "localhost:6379 10.0.0.1:6379"),
        ("[::1]:1,[::2]", "[::1]:1 [::2]:6379"),
        ("a:1/3?db=3", "a:1/3"),
        ("a:1?confirm=1,unix:///s?confirm=0", "a:1 unix:/s"),
        (
            "redis+sentinel://u:p@A/Locks?addr=b&addr=[::1]:2&sentinel_pass=x",
            "sentinel://a:26379/Locks",
        ),
        (
            "rediss+sentinel://a:1/m?db=3 valkey+sentinel://a:1/n/4",
            "sentinel+tls://a:1/m/3 sentinel://a:1/n/4",
        ),
        (
            "redis+cluster://[::1]?addr=b:2&confirm=2,rediss+cluster://b:1/0",
            "cluster://[::1]:6379 cluster+tls://b:1",
        ),
        ("rediss://a/?ssl=true&ssl_cert_reqs=required#insecure", "tls://a:6379"),
        ("unix:///run/redis@1.sock?db=2&pass=x", "unix:/run/redis@1.sock/2"),
    ] {
        assert_eq!(parsed(list).as_deref(), Ok(expected));
    }
}

#[test]
fn ambiguous_addresses_are_refused_with_position_and_cause() {
    for (address, cause) in [
        ("redis://b?db=3", "write /3"),
        ("redis://b/1?Database=3", "write /3"),
        ("redis://b?ssl=true", "rediss://"),
        ("rediss://b?ssl_ca_certs=ca.pem", "certificates"),
        ("redis://b?password=Zebra", "user:password@host"),
        ("redis://b?sentinelMasterId=m", "Sentinel"),
        ("redis://b?confirm=Zebra", "number of replicas"),
        ("redis://b?confirm=1&confirm=0", "twice"),
        ("redis+sentinel://:Zebra@b", "name is missing"),
        ("redis+sentinel://b:1/m,c:1", "before the path"),
        ("redis+sentinel://b:1,c:Zebra/m", "host:port"),
        ("redis+sentinel://:Zebra,Quartz@b/m", "%2C"),
        ("redis-sentinel://:Zebra@b,c/0#m", "redis+sentinel://host1:26379,host2:26379/NAME"),
        ("sentinel://:Zebra@b;sentinel://c", "redis+sentinel://host1:26379,host2:26379/NAME"),
        ("cluster://b", "redis+cluster://host1:6379,host2:6379"),
        ("redis+sentinel://b/m?addr=c:Zebra", "addr=host:port"),
        ("redis+sentinel://b/m?sentinel_password=Zebra", "sentinel_pass="),
        ("redis+sentinel://b/m?sentinel_user=Zebra", "needs sentinel_pass"),
        ("redis+sentinel://b,c/m?sentinel_pass=Zebra@Quartz", "%40"),
        ("redis+sentinel://b/m?sentinel_pass=Zebra@Quartz", "%40"),
        ("redis+sentinel://b/m/Zebra", "database"),
        ("redis+cluster://b/1", "database 0"),
        ("redis://b?addr=c:1", "own address"),
        ("redis://b?keyPrefix=app", "`prefix`"),
        ("redis://b?port=7000", "own address"),
        ("redis://:Zebra/Quartz@b", "write / as %2F"),
        ("redis://user:12#Zebra@b", "# as %23"),
        ("redis://:Zebra,Quartz@b", "%2C"),
        ("redis://user:12,Zebra:3,Quartz@b", "%2C"),
        ("unix:///s?pass=Zebra,Quartz:1", "%2C"),
        ("password=Zebra", "user:password@host"),
        ("Zebra", "host:port"),
        ("# Zebra", "comments"),
        ("#redis://:Zebra@b", "comments"),
        ("redis://:Zebra #Quartz@b", "%20"),
        ("b:1;c:2", "commas"),
        ("b:Zebra", "the port"),
        ("::1:6379", "brackets"),
        ("http://b", "scheme"),
        ("redis://b/Zebra", "Invalid database number"),
        ("redis://b?protocol=Zebra", "protocol"),
    ] {
        let error = parsed(&format!("a:1,{address}")).expect_err(address);
        assert!(error.contains("node 2: ") && error.contains(cause), "{address}: {error}");
        assert!(
            ["Zebra", "Quartz", "InvalidClientConfig"].iter().all(|text| !error.contains(text)),
            "{error}"
        );
    }
}

#[test]
fn a_list_in_the_form_of_a_sentinel_address_warns_of_the_nodes_that_differ() {
    let (logs, _listening) = harness::LogCapture::start();
    for list in [
        "redis://a:1,b:2",
        "a:1/1,b:2/2",
        "rediss://:Zebra@a/2,redis://b",
        "rediss+sentinel://:Zebra@a,b/m/2",
        "unix:///s?db=1,b:2",
    ] {
        parsed(list).unwrap();
        assert_eq!(logs.text(), "", "{list}");
    }

    assert_eq!(parsed("rediss://:Zebra@a:1,b:2,c:3/2").as_deref(), Ok("tls://a:1 b:2 c:3/2"));

    let text = logs.text();
    assert!(
        text.contains("no TLS for b:2, c:3; no password for b:2, c:3; no database for a:1, b:2"),
        "{text}"
    );
    assert!(
        text.contains(",rediss://:PASSWORD@HOST2:PORT/DATABASE") && !text.contains("Zebra"),
        "{text}"
    );
}

#[test]
fn seeds_may_be_separated_by_commas() {
    for (list, expected) in [
        ("redis+sentinel://a,b:2,[::1]/m/3", "sentinel://a:26379/m/3"),
        ("redis+sentinel://:pw@a:1, b:2/m?addr=c,redis://d", "sentinel://a:1/m d:6379"),
        ("redis+cluster://a,b?confirm=1", "cluster://a:6379"),
    ] {
        assert_eq!(parsed(list).as_deref(), Ok(expected));
    }
}

#[test]
fn an_overlong_address_is_refused() {
    let address =
        |length: usize| format!("redis://:{}@a", "x".repeat(length - "redis://:@a".len()));
    assert_eq!(parsed(&address(16_384)).as_deref(), Ok("a:6379"));
    let seeds = format!("redis+sentinel://a{}/m", ",sentinel.example".repeat(1_000));
    for error in [
        parsed(&address(16_385)),
        parsed(&seeds),
        address(16_385).into_node().map(|_| String::new()).map_err(|error| error.to_string()),
    ] {
        assert!(error.as_ref().is_err_and(|error| error.contains("16384 bytes")), "{error:?}");
    }
}

#[test]
fn a_single_address_keeps_its_credentials() {
    let url = "redis://user:a,b;c@d@host:7/3";
    for node in [url.into_node(), redis::Client::open(url).unwrap().into_node()] {
        let node = node.unwrap();
        assert_eq!(node.to_string(), "host:7/3");
        assert_eq!(node.connection_info().unwrap().redis_settings().password(), Some("a,b;c@d"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: harness::repeats(800, 4_000), failure_persistence: None, ..ProptestConfig::default() })]

    /// No part of an unescaped password appears in an error, or becomes a host or a port.
    #[test]
    fn address_errors_show_no_password(password in r#"(zebra|zebra|4711|:4711|[-,;:/?#@&=%'" \[\]\\]){1,8}"#) {
        for address in [
            format!("redis://:{password}@b:2"),
            format!("rediss://user:{password}@b:2"),
            format!("user:{password}@b:2"),
            format!("b:2,password={password}"),
            format!("redis://b:2?password={password}"),
            format!("unix:///socket?pass={password}"),
        ] {
            let shown = format!("{:?} {:?}", parsed(&format!("a:1,{address},redis://c")), address.as_str().into_node());
            prop_assert!(!shown.contains("zebra") && !shown.contains("4711"), "{address}: {shown}");
        }
    }
}

/// Each list would take gigabytes once it is parsed.
#[tokio::test]
async fn oversized_settings_are_refused_with_their_limit() {
    use redquorum::{BuildError, NodeAddress, Redlock};

    const COUNT: usize = 500_000;
    let addresses = || std::iter::repeat_n("a:1", COUNT);
    let list = "a:1,".repeat(COUNT);
    let errors = [
        NodeAddress::parse_list(&list).unwrap_err(),
        NodeAddress::parse_list(&format!("{list} # a comment")).unwrap_err(),
        NodeAddress::parse_each(addresses()).unwrap_err(),
        Redlock::builder().nodes(addresses()).build_lazy().unwrap_err(),
        Redlock::builder().node("a:1").next_nodes(addresses()).build_lazy().unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, BuildError::TooManyNodes { given: COUNT, maximum: 64 }), "{error}");
    }

    let cluster = redquorum::testing::MemoryCluster::new(1);
    let named = |length| cluster.builder().client_name("x".repeat(length)).build();
    assert!(named(512).await.is_ok());
    let error = named(513).await.unwrap_err();
    assert_eq!(error.to_string(), "client_name has 513 bytes, at most 512 are allowed");
}
