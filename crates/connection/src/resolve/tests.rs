use super::*;
use crate::settings::HostKeyPolicy;
use crate::target::SshProgram;
use std::time::Duration;

struct ResolveWorld {
    home: tempfile::TempDir,
    settings: ConnectionSettings,
}

fn world(config: &str) -> ResolveWorld {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".ssh")).unwrap();
    std::fs::write(home.path().join(".ssh/config"), config).unwrap();
    let mut settings = ConnectionSettings::new(home.path(), "me");
    settings.system_ssh_config = home.path().join("etc/ssh_config");
    ResolveWorld { home, settings }
}

impl ResolveWorld {
    fn resolve(&self, vars: &[(&str, &str)]) -> Result<ConnectionMethod, LinkError> {
        let get = |name: &str| {
            vars.iter()
                .find(|(k, _)| *k == name)
                .map(|(_, v)| (*v).to_owned())
        };
        ConnectionTarget::resolve("node1", &get, &self.settings).map(|target| target.connection)
    }

    fn hops(&self, vars: &[(&str, &str)]) -> Vec<SshHop> {
        match self.resolve(vars).unwrap() {
            ConnectionMethod::Ssh(hops) => hops,
            other => panic!("not our own SSH: {other:?}"),
        }
    }

    fn program(&self, vars: &[(&str, &str)]) -> SshProgram {
        match self.resolve(vars).unwrap() {
            ConnectionMethod::Program(program) => *program,
            other => panic!("not the ssh program: {other:?}"),
        }
    }
}

fn shown(hops: &[SshHop]) -> String {
    let each: Vec<_> = hops
        .iter()
        .map(|h| format!("{}@{}:{}", h.user, h.address, h.port))
        .collect();
    each.join(" ")
}

#[test]
fn variables_come_before_ssh_config() {
    let w = world(
        "Host node1\n HostName 10.0.0.1\n User cfg\n Port 2022\n IdentityFile ~/.ssh/cfg_%r\n",
    );
    assert_eq!(shown(&w.hops(&[])), "cfg@10.0.0.1:2022");
    let hop = &w.hops(&[
        ("ansible_user", "ops"),
        ("ansible_port", "23"),
        ("ansible_ssh_private_key_file", "~/k"),
    ])[0];
    assert_eq!((hop.user.as_str(), hop.port), ("ops", 23));
    let keys: Vec<_> = hop
        .auth
        .keys
        .iter()
        .map(|k| (k.path.clone(), k.required))
        .collect();
    assert_eq!(
        keys,
        [
            (w.home.path().join("k"), true),
            (w.home.path().join(".ssh/cfg_ops"), false)
        ]
    );
    assert_eq!(
        shown(&w.hops(&[("ansible_host", "1.2.3.4")])),
        "me@1.2.3.4:22",
        "ssh_config sees ansible_host"
    );
    assert!(matches!(
        w.resolve(&[("ansible_connection", "local")]),
        Ok(ConnectionMethod::Local)
    ));
    assert!(matches!(
        w.resolve(&[("ansible_connection", "docker")]),
        Err(LinkError::Config { .. })
    ));
}

#[test]
fn raw_arguments_are_honoured() {
    let w = world("Host bastion\n User jump\n HostName b.lab\n");
    let args = "-o ProxyJump=bastion:2222 -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/k -o ServerAliveInterval=5";
    let hops = w.hops(&[
        ("ansible_ssh_common_args", args),
        ("ansible_ssh_extra_args", "-l ops -C"),
    ]);
    assert_eq!(shown(&hops), "jump@b.lab:2222 ops@node1:22");
    assert_eq!(hops[1].host_key.policy, HostKeyPolicy::AcceptNew);
    assert_eq!(hops[1].host_key.user_files, [PathBuf::from("/k")]);
    assert_eq!(hops[1].alive_interval, Duration::from_secs(5));
    assert_eq!(
        hops[0].host_key.policy,
        HostKeyPolicy::Ask,
        "arguments are for the host, not for its bastion"
    );
}

#[test]
fn bastions_have_bastions() {
    let w = world(
        "Host a\n ProxyJump o\nHost b\n ProxyJump wrong\nHost node1\n ProxyJump u@a:1,ssh://[::1]:2,b\n",
    );
    assert_eq!(
        shown(&w.hops(&[])),
        "me@o:22 u@a:1 me@::1:2 me@b:22 me@node1:22"
    );
    let looped = world("Host *\n ProxyJump b\n").resolve(&[]);
    assert!(looped.unwrap_err().advice()[0].contains("ProxyJump none"));
    assert_eq!(
        shown(&world("Host node1\n ProxyJump none\nHost *\n ProxyJump b\n").hops(&[])),
        "me@node1:22"
    );
}

#[test]
fn what_we_cannot_honour_goes_to_the_ssh_program() {
    let w = world("Host bastion\n BindInterface eth1\n");
    let vars = [
        ("ansible_ssh_common_args", "-o 'CertificateFile /c'"),
        ("ansible_user", "ops"),
        ("ansible_password", "pw"),
    ];
    let program = w.program(&vars);
    assert!(
        program.because.contains("certificatefile"),
        "{}",
        program.because
    );
    for word in ["user=ops", "CertificateFile /c"] {
        assert!(
            program.args.contains(&word.to_owned()),
            "{:?}",
            program.args
        );
    }
    assert!(
        !program.args.iter().any(|a| a.contains("pw")),
        "a password is in argv"
    );
    assert_eq!(program.args[program.args.len() - 2..], ["--", "node1"]);
    assert!(
        w.program(&[("ansible_ssh_common_args", "-J bastion")])
            .because
            .contains("eth1")
    );
    assert!(
        w.program(&[("ansible_ssh_common_args", "-o IdentityFile=%C")])
            .because
            .contains("%C")
    );
    assert!(
        w.program(&[("ansible_ssh_extra_args", "-L 1:a:2")])
            .because
            .contains("-L")
    );
}

#[test]
fn times_and_faults() {
    assert_eq!(
        world("ConnectTimeout 1m30s").hops(&[])[0].connect_timeout,
        Duration::from_secs(90)
    );
    assert_eq!(
        world("ConnectTimeout 5").hops(&[])[0].connect_timeout,
        Duration::from_secs(5)
    );
    for config in [
        "Port x",
        "ConnectTimeout soon",
        "StrictHostKeyChecking maybe",
        "ProxyJump u@:1",
        "User",
    ] {
        assert!(
            matches!(world(config).resolve(&[]), Err(LinkError::Config { .. })),
            "{config}"
        );
    }
    let one = world("").resolve(&[("ansible_ssh_common_args", "-o 'x")]);
    assert!(
        one.unwrap_err()
            .to_string()
            .contains("ansible_ssh_common_args")
    );
}

#[test]
fn only_the_named_host_gets_its_key_replaced() {
    let mut w = world("");
    w.settings.accept_new.insert("node1".to_owned());
    let hops = w.hops(&[("ansible_ssh_common_args", "-J b")]);
    assert!(hops[1].host_key.replace);
    assert!(!hops[0].host_key.replace);
}

#[test]
fn a_proxy_command_is_a_bastion_only_if_it_just_forwards() {
    let hops = |command: &str| {
        world(&format!(
            "Host node1\n Port 2\n ProxyCommand {command}\nHost token\n PKCS11Provider /p\n"
        ))
        .hops(&[])
    };
    for command in [
        "ssh -F /dev/null -o StrictHostKeyChecking=no -W %h:%p -p 3 jump@b -i /key",
        "ssh -qW [%h]:%p -l jump ssh://b:3",
    ] {
        let hops = hops(command);
        assert_eq!(shown(&hops), "jump@b:3 me@node1:2", "{command}");
        assert!(hops.iter().all(|hop| hop.proxy.is_none()));
    }
    for (command, line) in [
        (
            "relay %h %p %r %n 100%% '${A}'",
            "relay node1 2 me node1 100% '${A}'",
        ),
        ("ssh b nc %h %p", "ssh b nc node1 2"),
        ("ssh -W other:%p b", "ssh -W other:2 b"),
        ("ssh -W %h:%p $BASTION", "ssh -W node1:2 $BASTION"),
        ("ssh -W %h:%p token", "ssh -W node1:2 token"),
    ] {
        let hops = hops(command);
        assert_eq!(hops.len(), 1, "{command}");
        assert_eq!(hops[0].proxy.as_ref().unwrap().line, line);
    }
}

/// Proves docs/security.md: "A host's name never becomes shell code in a `ProxyCommand`".
#[test]
fn names_that_a_shell_would_run_are_refused() {
    for config in [
        "ProxyCommand relay '%h' %r",
        "Match exec \"test %h %r\"\n Port 1",
    ] {
        let w = world(config);
        for name in [
            "a;b", "$(b)", "`b`", "a'b", "a b", "a\nb", "-ob", "a|b", "*",
        ] {
            for variable in ["ansible_host", "ansible_user"] {
                let error = w.resolve(&[(variable, name)]).unwrap_err();
                assert!(error.to_string().contains("not safe"), "{error}");
            }
        }
        assert!(w.resolve(&[("ansible_host", "fe80::1%eth0")]).is_ok());
    }
}

#[test]
fn unchecked_host_keys_do_not_weaken_a_bastion() {
    let mut w = world("Host b\n StrictHostKeyChecking yes\n");
    w.settings.host_key_policy = Some(HostKeyPolicy::Off);
    let hops = w.hops(&[("ansible_ssh_common_args", "-J b")]);
    assert_eq!(hops[0].host_key.policy, HostKeyPolicy::Strict);
    assert_eq!(hops[1].host_key.policy, HostKeyPolicy::Off);
    let by_program = w.resolve(&[("ansible_ssh_executable", "ssh")]).unwrap();
    assert!(by_program.accepts_any_host_key());
}

#[test]
fn an_address_takes_from_an_alias_what_it_lacks() {
    let w = world(
        "Host cp\n HostName 10.0.0.1\n HostKeyAlias cp\n User ops\n ProxyJump j@b\n IdentityFile \"/my key\"\n\
         Host fixed\n ProxyCommand ssh -W 10.0.0.1:22 b\n\
         Host 10.0.1.*\n User other\n Port 2\n ProxyCommand relay %h\nHost *\n User all\n IdentitiesOnly yes\n",
    );
    let route = |alias, address| SharedRoute::resolve(alias, address, &w.settings).unwrap();
    let bare = route("cp", "10.0.0.2");
    assert_eq!((bare.user.as_str(), bare.has_own_port), ("ops", false));
    assert_eq!(
        bare.args.join(" "),
        r#"-o ProxyJump=j@b -o 'IdentityFile="/my key"'"#
    );

    let own = route("cp", "10.0.1.2");
    assert_eq!((own.user.as_str(), own.has_own_port), ("other", true));
    assert!(!own.args.join(" ").contains("Proxy"), "{own:?}");
    assert!(route("fixed", "10.0.0.2").args.is_empty());
    assert_eq!(route("admin@cp", "10.0.0.2").user, "admin");
}
