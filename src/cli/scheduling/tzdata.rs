//! Implements `punctual tzdata`, which shows and updates the cluster's time zone data.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, Subcommand};

use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use crate::scheduling::calendar::show_moves;
use punctual_calendar::ZoneData;
use punctual_client::Client;
use punctual_wire::{PutTzdata, limits};

/// Entries of a zoneinfo directory to skip: duplicates, zones with leap seconds, and the machine's local zone.
const NO_ZONES: [&str; 4] = ["posix", "right", "posixrules", "localtime"];

/// The subcommands of `punctual tzdata`.
#[derive(Debug, Subcommand)]
pub(crate) enum TzdataCommand {
    /// Show the active time zone data release.
    Get,
    /// Show which schedules' run times a new release of the time zone data would change. With --apply, activate it.
    Put(PutTzdataArgs),
}

#[derive(Debug, Args)]
pub(crate) struct PutTzdataArgs {
    /// Local directory of TZif files.
    #[arg(default_value = "/usr/share/zoneinfo")]
    folder: PathBuf,
    /// Use the release bundled in this binary instead of a directory.
    #[arg(long, conflicts_with_all = ["folder", "release"])]
    bundled: bool,
    /// Release name (default: read from the directory).
    #[arg(long, value_name = "NAME")]
    release: Option<String>,
    /// Activate the release on all nodes.
    #[arg(long)]
    apply: bool,
}

pub(crate) async fn run(
    verb: TzdataCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let mut answer = client.get_tzdata().await?;
    if let TzdataCommand::Put(put) = verb {
        let body = &read(&put)?;
        let (new, active) = (&body.release, &answer.value.release);
        if new < active {
            output.note(&format!(
                "warning: {new} looks older than the active release, {active}"
            ));
        }
        if !put.apply {
            let fetch = |cursor: Option<String>| async move {
                Ok(client
                    .put_tzdata(body, true, cursor.as_deref())
                    .await?
                    .value
                    .moves)
            };
            show_moves(fetch, output).await?;
            output.note(&format!(
                "nothing was changed; add --apply to activate time zone data {new}"
            ));
            return Ok(Code::Ok);
        }
        answer = client.put_tzdata(body, false, None).await?;
    }
    output.response(&answer, |it| {
        output.record(&[
            ("release", it.release.clone()),
            ("zones", it.zones.to_string()),
            ("activated", format_time(it.activated_at)),
            ("bundled", it.bundled.clone()),
            (
                "replanning",
                if it.replanning { "yes" } else { "" }.to_owned(),
            ),
        ]);
    });
    Ok(Code::Ok)
}

fn read(put: &PutTzdataArgs) -> Result<PutTzdata, Failure> {
    if put.bundled {
        let files = ZoneData::bundled_files()
            .map(|(name, bytes)| (name.to_owned(), BASE64_STANDARD.encode(bytes)));
        return Ok(PutTzdata {
            release: ZoneData::bundled().release().to_owned(),
            zones: files.collect(),
        });
    }
    let (folder, mut zones) = (put.folder.display(), BTreeMap::new());
    collect(&put.folder, "", &mut zones)
        .map_err(|why| Failure::usage(format!("cannot read {folder}: {why}")))?;
    if zones.is_empty() {
        return Err(Failure::usage(format!(
            "{folder} has no TZif files: compile the release with zic first"
        )));
    }
    let told = |file| {
        let text = fs::read_to_string(put.folder.join(file)).ok()?;
        Some(
            text.lines()
                .next()?
                .trim_start_matches("# version ")
                .to_owned(),
        )
    };
    let release = put
        .release
        .clone()
        .or_else(|| ["tzdata.zi", "+VERSION"].into_iter().find_map(told));
    let release = release.ok_or_else(|| {
        Failure::usage(format!(
            "cannot tell which time zone data release {folder} contains; pass its name with --release"
        ))
    })?;
    Ok(PutTzdata { release, zones })
}

fn collect(folder: &Path, prefix: &str, zones: &mut BTreeMap<String, String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (name, path) = (
            format!("{prefix}{}", entry.file_name().to_string_lossy()),
            entry.path(),
        );
        if NO_ZONES.contains(&name.as_str()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            collect(&path, &format!("{name}/"), zones)?;
        } else if path.is_file() && path.metadata()?.len() <= limits::ZONE_FILE_BYTES.max {
            let bytes = fs::read(path)?;
            if bytes.starts_with(b"TZif") {
                zones.insert(name, BASE64_STANDARD.encode(bytes));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_gives_its_release_and_its_zones_and_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("Asia/Tokyo", "TZif2"),
            ("right/UTC", "TZif2"),
            ("tzdata.zi", "# version 2031b\nR"),
        ] {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        std::os::unix::fs::symlink("Asia/Tokyo", folder.path().join("Japan")).unwrap();
        let found = read(&PutTzdataArgs {
            folder: folder.path().into(),
            bundled: false,
            release: None,
            apply: false,
        })
        .unwrap();
        assert_eq!(found.release, "2031b");
        assert_eq!(
            found.zones.keys().collect::<Vec<_>>(),
            ["Asia/Tokyo", "Japan"]
        );
    }
}
