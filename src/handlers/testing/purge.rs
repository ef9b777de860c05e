//! Runs the pass that `purge_after` enables. Its two halves are separate, so that a test can act between them.

use super::TestNode;
use punctual_base::time::Millis;
use punctual_leader::cleanup::purge;
use punctual_model::command::{Command, Envelope};

impl TestNode {
    /// Returns the commands of a whole pass with `purge_after = "3d"`.
    pub fn find_purgeable(&self) -> Vec<Envelope> {
        let cutoff = self.api.leader.now().minus(Millis::days(3));
        let (mut commands, mut next) = (Vec::new(), Some(Vec::new()));
        while let Some(from) = next {
            let step = purge::check(&self.api.replica, cutoff, &from).expect("readable");
            commands.extend(step.commands.into_iter().map(Command::Admin));
            next = step.purge_from;
        }
        commands.into_iter().map(Envelope::leader).collect()
    }

    /// Applies the commands, and verifies the store.
    pub async fn purge(&self, commands: Vec<Envelope>) {
        for command in commands {
            self.api
                .leader
                .submit(vec![command])
                .await
                .expect("applied");
        }
        let view = self.api.replica.store().snapshot();
        let report = punctual_state::verify::verify(&*view).expect("readable");
        assert!(report.is_sound(), "{report:?}");
    }
}
