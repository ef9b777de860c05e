//! Runs the commands that hints and errors print, and checks that each changes only what it names.

use super::Node;

/// Creates the same objects in three tenants. The environment then selects a tenant that is not meant, and no server.
/// `follow WORDS ARGUMENTS...` runs `punctual ARGUMENTS...`, and then the suggested command that begins with `WORDS`.
const SETUP: &str = r#"
    server=$PUNCTUAL_SERVER
    p() { punctual --server $server --tenant $tenant "$@"; }
    follow() {
        p "${@:2}" > printed 2>&1 || true
        cat printed
        suggested=$(grep -m1 -o "punctual $1[^\`]*" printed)
        eval "${suggested/NAME/nightly}"
    }
    state() { for noun in schedule execution batch; do p $noun list -o json; done; }
    others() { for tenant in other $bystander; do state; done; }
    for name in acme other; do punctual tenant put $name; done
    for name in default acme other; do
        punctual schedule put nightly --every 1d --queue q --overlap skip --tenant $name
    done
    export PUNCTUAL_TENANT=other PUNCTUAL_SERVER=unset://
"#;

#[test]
fn a_suggested_command_acts_in_the_tenant_and_cluster_of_the_one_that_printed_it() {
    for (tenant, bystander) in [("acme", "default"), ("default", "acme")] {
        Node::start().shell(&format!(
            r#"tenant={tenant} bystander={bystander}
            {SETUP}
            punctual run nightly --server $server
            before=$(others)

            follow 'schedule pause' schedule stop nightly
            p schedule get nightly | grep '^state  *paused'
            p schedule resume nightly

            batch=$(p batch create --queue q)
            follow 'batch seal' batch get $batch
            p batch get $batch | grep '^state  *succeeded'

            p run nightly
            follow 'kill' run nightly
            p execution list --state cancelled | grep nightly

            "$(type -P punctual)" worker --server $server --queue s -- false > /dev/null 2>&1 &
            trap "kill -KILL $!" EXIT
            for verb in replay discard; do
                for n in 1 2; do p execution submit --id $verb$n --kind k --queue s --sequence $verb --max-attempts 1; done
                until p execution get ${{verb}}1 2>&1 | grep 'holds its sequence'; do sleep 0.1; done
                follow "execution $verb" execution get ${{verb}}1
            done
            p execution list --queue s -o json | grep '"replay_of":"replay1"'
            until p execution get discard2 | grep '^state  *dead_lettered'; do sleep 0.1; done

            p schedule put new --every 1d --queue s --max-attempts 1
            follow 'schedule trigger' logs new || true
            p execution list --schedule new | grep dead_lettered

            p tenant put gone
            follow 'operation abort' tenant delete gone
            p tenant list | grep '^gone  *active'

            follow 'token revoke' invite person ann --role operator
            p invite person ann --role operator --payloads
            follow 'invite person' token rotate ann | grep /sign-in/

            test "$(others)" = "$before""#
        ));
    }
}

#[test]
fn the_hint_to_follow_problems_keeps_the_tenants_notifications() {
    Node::start().shell(&format!(
        r#"tenant=acme
        {SETUP}
        for name in ops team; do p channel put $name --type webhook --url $server/$name; done
        hinted() {{ follow 'tenant notify' schedule put $1 --every 1d --notify-channel team; p tenant notify acme | tee settings; }}

        hinted a
        grep '^channels  *team$' settings

        p tenant notify acme --channel ops
        hinted b
        grep '^channels  *ops$' settings
        grep '^on  *problems, recommended, daily_digest$' settings

        p tenant notify acme --channel ops --on failed --on running_longer_than:1h --after-failures 2 --at-most-every 2h
        hinted c
        for kept in 'channels  *ops$' failed running_longer_than:1h problems 'after failures  *2$' 'every  *2h$'; do
            grep "$kept" settings
        done
        p tenant notify other | grep 'no notification channels'"#
    ));
}
