//! Tests commands that finish while their worker cannot reach the server.

use super::*;

impl Site {
    /// Restarts the node at `url`.
    fn move_to(&mut self, url: &str) {
        self.node.0.kill().expect("a signal");
        self.node.0.wait().expect("an exit");
        let listen = url.trim_start_matches("http://");
        let mut serve = punctual(&["serve", "--dev", "--listen", listen, "--log-level=error"]);
        self.node = spawn(serve.arg("--data-dir").arg(self.dir.path().join("data")));
        self.url = url.to_owned();
    }

    /// Submits a job, and lets it succeed after the node has left its worker's address. Returns the worker and that address.
    fn finish_unheard(&mut self, flags: &str) -> (Process, String) {
        self.write("job.json", "");
        self.write(
            "script",
            &format!("echo ran >> runs; {WAIT}; echo farewell"),
        );
        let submit = format!("execution submit --host db1 --id job {flags}");
        self.shows("queue list", "");
        let mut submit = self.command(&submit);
        assert!(
            submit
                .args(["--command", "sh script"])
                .status()
                .expect("a status")
                .success()
        );
        let worker = spawn(self.command(WORKER).arg("--survive-outage=30m"));
        self.read("runs");
        let address = self.url.clone();
        self.move_to(&format!("http://{}", free_address()));
        self.write("go", "");
        until("the recorded outcome", || {
            let only_entry = |path| Some(std::fs::read_dir(path).ok()?.next()?.ok()?.path());
            let file = only_entry(only_entry(self.dir.path().join("state"))?)?;
            std::fs::read_to_string(file).ok()?.find("farewell")
        });
        (worker, address)
    }
}

#[test]
fn a_saved_outcome_is_reported_after_every_setting_was_edited() {
    let mut site = Site::start();
    drop(site.finish_unheard(""));
    let _second = spawn(&mut site.command("worker --host db2 --queue other --slots 3 -- true"));
    site.shows("execution get job", "succeeded");
    site.shows("execution logs job", "farewell");
    until("an empty state directory", || {
        let mut entries = site.dir.path().join("state").read_dir().ok()?;
        entries.next().is_none().then_some(())
    });
}

#[test]
fn a_success_that_timed_out_unreported_is_not_repeated() {
    let mut site = Site::start();
    let (_worker, address) = site.finish_unheard("--attempt-timeout 20s --max-attempts 3");
    site.shows("execution get job -o json", "\"attempt_timeout\",");
    site.move_to(&address);
    site.shows("execution get job", "succeeded");
    site.shows("execution logs job", "instead of running the command again");
    assert_eq!(site.read("runs"), "ran");
}
