//! Talks to systemd during a service's reload. Without systemd, nothing here has an effect.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::process::Command;

/// Makes `pid` the service's main process. It must be systemd's child by now, or a stop would not wait for it.
pub(crate) fn set_main_process(pid: u32) -> io::Result<()> {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let (socket, message) = (UnixDatagram::unbound()?, format!("MAINPID={pid}"));
    #[cfg(target_os = "linux")]
    if let Some(name) = path.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt;
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
        return socket.send_to_addr(message.as_bytes(), &address).map(drop);
    }
    socket.send_to(message.as_bytes(), path).map(drop)
}

/// Whether this service's `ExecReload` starts another command line than its `ExecStart`, as after an override of only one.
pub(crate) fn reload_differs_from_start() -> Option<bool> {
    std::env::var_os("MAINPID")?;
    let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    let unit = groups
        .rsplit(['/', '\n'])
        .find(|it| it.ends_with(".service"))?;
    let command_line = |setting| {
        let shown = Command::new("systemctl")
            .args(["show", "--property", setting, unit])
            .output()
            .ok()?;
        let text = String::from_utf8(shown.stdout).ok()?;
        Some(
            text.split_once("argv[]=")?
                .1
                .split_once(" ; ignore_errors=")?
                .0
                .to_owned(),
        )
    };
    Some(command_line("ExecReload")?.split_once(" -- ")?.1 != command_line("ExecStart")?)
}
