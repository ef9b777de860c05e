//! Detects whether a crontab has a user column, from its path, its job lines and its comments. If these are not
//! conclusive, the result is "unknown". It does no I/O.
//!
//! Invariant: this machine's user accounts are never consulted, because the file may come from another machine.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use super::UserColumn;
use super::fields::looks_like_field;
use super::line::split_word;

/// The kind of crontab that a file's path indicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CrontabLocation {
    /// `/etc/crontab`, or a file in `cron.d`. Each line has a user column.
    System,
    /// A user's crontab in cron's spool directory. The file is named after the user.
    Spool(String),
    /// Any other path, or none.
    Other,
}

/// Spool directories, in which each crontab is named after its user.
const SPOOLS: [&str; 5] = [
    "spool/cron/crontabs",
    "spool/cron/tabs",
    "spool/cron",
    "cron/tabs",
    "etc/crontabs",
];

pub(super) fn place(path: Option<&str>) -> CrontabLocation {
    let Some((directory, name)) = path.and_then(|p| p.rsplit_once('/')) else {
        return CrontabLocation::Other;
    };
    let inside = |place: &str| {
        let before = directory.strip_suffix(place);
        before.is_some_and(|b| b.is_empty() || b.ends_with('/'))
    };
    if inside("cron.d") || (inside("etc") && name == "crontab") {
        CrontabLocation::System
    } else if SPOOLS.into_iter().any(inside) && is_user(name) {
        CrontabLocation::Spool(name.to_owned())
    } else {
        CrontabLocation::Other
    }
}

/// Whether `word` is a valid user name.
pub(super) fn is_user(word: &str) -> bool {
    let bytes = word.strip_suffix('$').unwrap_or(word).as_bytes();
    let first = bytes
        .first()
        .is_some_and(|b| b.is_ascii_alphabetic() || *b == b'_');
    first
        && bytes.len() <= 64
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || b"_-.".contains(b))
}

/// Common user names that are not also program names.
const USERS: &str = "root toor nobody daemon operator www-data www apache wwwrun news irc list gnats ubuntu debian pi ec2-user \
    vagrant Debian-exim debian-spamd amanda amavis backuppc bacula clamav cyrus jenkins mailman munin nagios oracle postgres \
    redmine smmsp tomcat vmail zabbix _www";

/// Programs and shell words that commands of crontabs often begin with.
const PROGRAMS: &str = "[ [[ acme.sh adjkerntz aide amixer ansible ansible-playbook ant apache2ctl apachectl apk aplay apt apt-get aptitude \
    arecord aria2c artisan at autorestic autossh awk aws axel az azcopy backupninja basename bash batch beeline borg \
    borgmatic brew btrfs bun bundle bup bzcat bzip2 bzr cargo casperjs cat cd certbot certbot-auto cf chef-client chgrp \
    chkrootkit chmod chown chromium chromium-browser chronic chronyc clamscan comm composer conda consul convert corepack \
    cp cpulimit crictl cronic crontab curl curlftpfs cut cvlc cvs dash date dbt dbus-run-session dd ddclient dehydrated \
    deno diff dig dirname dirvish django-admin dnf docker docker-compose dotnet doveadm drush du duplicati-cli duplicity \
    echo elasticdump env espeak eval exec exiftool exit expect export fab fail2ban-client false feh fetchmail ffmpeg \
    ffprobe find firefox firewall-cmd flac flask flatpak flock for freebsd-update freshclam fstrim fswebcam fusermount \
    gallery-dl gcloud getmail gh git git-annex gitea gitlab-backup gitlab-ctl gitlab-rake go goaccess google-chrome gpg \
    gphoto2 gradle grep groovy grunt gs gsutil gulp gunicorn gunzip gzip hdparm head helm heroku hexo hg host hostname \
    http https hugo hwclock if ifconfig ifdown iftop ifup imapsync inadyn influx invoke ionice ip iperf iperf3 iptables \
    isync java jekyll journalctl jq julia jupyter kill killall kopia kubectl lame latex lego letsencrypt lftp \
    libcamera-still links ln logger loginctl logrotate logwatch lpr ls lsof lua luigi lxc lynis lynx mailx make mamba \
    mbsync md5sum mdadm mencoder micromamba mkdir mkdocs mogrify mongo mongodump mongoexport mongosh monit mono mount \
    mpg123 mplayer mpv msmtp mtr mutt mv mvn mydumper mysql mysqladmin mysqlcheck mysqldump n98-magerun named-checkzone nc \
    newsyslog nft ng nice nikto nmap nmcli node nohup notify-send notmuch npm npx nslookup nsupdate ntpd ntpdate ntpq oc \
    octave offlineimap omxplayer openssl pacman pactl pandoc papermill pct pdflatex periodic perl pg_basebackup pg_dump \
    pg_dumpall pgrep phantomjs php php-cgi ping pip pipenv pipx pkg pkill play playerctl pm2 pnpm podman poetry postqueue \
    postsuper prefect printf ps psql pvesh pwsh python qm rails rake raspistill rclone rdiff-backup reboot redis-cli \
    reindexdb rename restic rkhunter rm rmdir rndc rpicam-still rpm Rscript rsnapshot rspamc rsync rtorrent ruby run-one \
    run-parts s3cmd sa-learn sa-update salt-call sanoid scala scp scrapy screen script sed sendmail seq service set setsid \
    sftp sh sha256sum shutdown sleep smartctl snap snapper sort source sox spamassassin spark-submit speaker-test \
    speedtest speedtest-cli sqlite3 sqoop ssh sshfs sshpass stat stdbuf streamer stress su sudo supervisorctl svn svnadmin \
    svnsync swapoff swapon syncoid syncthing sysbench sysctl systemctl systemd-analyze systemd-run tac tail tailscale tar \
    tarsnap tclsh tee terraform tesseract test time timedatectl timeout timeshift tmux touch traceroute \
    transmission-remote trickle true truncate ts-node tsx ufw umount unbound-control unbuffer uniq unison unset unzip \
    updatedb uptime uv uvicorn vacuumdb varnishadm vcgencmd virsh vlc vzdump w3m wakeonlan wall wc webpack wg wg-quick \
    wget while who whois wp wp-cli xargs xh xmllint xrandr xset xsltproc xvfb-run xz yarn youtube-dl yt-dlp yum zcat \
    zenity zfs zfs-auto-snapshot zip zipinfo zpool zsh zypper";

/// Common subcommands, which follow a program's name but are not programs themselves.
const SUBCOMMANDS: &str = "all build check clean cleanup clear crawl create cron daily delete deploy export fetch generate hourly \
    index list migrate monthly notify process prune publish pull push queue refresh reindex reload remove renew report \
    restart rotate run scan schedule send start status stop update upgrade weekly";

/// Top-level directories that often appear as a command's argument.
const DIRECTORIES: &str = "boot data dev etc home media mnt opt root srv tmp usr var www";

/// Extensions of data files, which are not executable.
const DATA: &str = "avi bak cfg conf csv db gz html ini jpg js json log mp3 mp4 ogg png sql tar txt wav xml yaml yml zip";

/// Program names that are also common user names in system crontabs.
const PROGRAMS_AND_USERS: &str = "ansible borg certbot composer fetchmail flask git gitea gunicorn influx jupyter mongo monit mysql node ntpd pm2 \
    prefect sanoid spamassassin syncthing terraform";

fn listed(list: &str, word: &str) -> bool {
    list.split_ascii_whitespace().any(|w| w == word)
}

/// Whether `word` is a script, or one of `PROGRAMS` with an optional version suffix.
fn is_program(word: &str) -> bool {
    static KNOWN: LazyLock<BTreeSet<&str>> =
        LazyLock::new(|| PROGRAMS.split_ascii_whitespace().collect());
    let name = word.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    let ending = word.rsplit_once('.').map_or("", |(_, ending)| ending);
    KNOWN.contains(word) || KNOWN.contains(name) || listed("bash js php pl py rb sh", ending)
}

/// The role of the first word after the time fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstWordRole {
    User,
    Program,
    Unknown,
}

/// Whether the text after the time fields definitely starts with a user name.
pub(super) fn begins_with_user(rest: &str) -> bool {
    first(rest) == FirstWordRole::User
}

fn first(rest: &str) -> FirstWordRole {
    let (word, more) = split_word(rest);
    if listed(USERS, word) {
        return FirstWordRole::User;
    }
    let has_command = more.starts_with('/') || is_program(split_word(more).0);
    let is_program = is_program(word) && !(listed(PROGRAMS_AND_USERS, word) && has_command);
    // cronie takes the option -n between the user and the command.
    let command = more.strip_prefix("-n ").unwrap_or(more);
    if !is_user(word) || is_program || !begins_command(command) {
        return FirstWordRole::Program;
    }
    // In `cricket test -x …` or `deploy cd /srv && …`, the first word must be a user, because no program takes such
    // arguments.
    let (next, after) = split_word(more);
    let test = matches!(next, "[" | "[[") || (next == "test" && after.starts_with('-'));
    if test || (next == "cd" && !after.is_empty()) || is_own_program(word, next) {
        FirstWordRole::User
    } else if listed(SUBCOMMANDS, next) || (next.contains(':') && !next.contains('/')) {
        FirstWordRole::Program
    } else {
        FirstWordRole::Unknown
    }
}

/// Whether `program` is named after `user`, as in `billing /usr/bin/billing-daily`. Packages often have their own user
/// for their programs.
fn is_own_program(user: &str, program: &str) -> bool {
    let installed = ["bin", "sbin", "lib", "libexec", "share"];
    let is_installed =
        program.starts_with('/') && program.split('/').any(|d| installed.contains(&d));
    program == user || (is_installed && program.contains(user))
}

/// Whether `text` looks like the start of a command, rather than like a command's arguments.
fn begins_command(text: &str) -> bool {
    let (word, _) = split_word(text);
    // A quoted word counts as a program only if it is a path: `"/opt/my tool" --all`, but not the argument in
    // `notify "hello"`.
    let word = word
        .strip_prefix(['"', '\''])
        .filter(|w| w.starts_with('/'))
        .unwrap_or(word);
    if !word.starts_with(|c: char| c.is_alphabetic() || "/._$([{:!~".contains(c)) {
        return false;
    }
    let name = word.rsplit('/').next().unwrap_or(word);
    // Directories and data files are arguments, as in `backup /home` and `aplay bell.wav`.
    let directory = name.is_empty()
        || word
            .strip_prefix('/')
            .is_some_and(|d| listed(DIRECTORIES, d));
    let data = name
        .rsplit_once('.')
        .is_some_and(|(_, ending)| listed(DATA, ending));
    !word.contains("://") && !directory && !data
}

/// Returns whether a comment indicates a user column, or `None` if it gives no clue. It recognises column headings and
/// the standard crontab headers.
fn heading(comment: &str) -> Option<bool> {
    let lower = comment.to_ascii_lowercase();
    let marks = [
        "edit the master and reinstall",
        "(cron version",
        "edit this file to introduce tasks to be run by cron",
    ];
    if marks.iter().any(|m| lower.contains(m)) {
        return Some(false);
    }
    if lower.contains("system-wide crontab") || lower.contains("username field") {
        return Some(true);
    }
    let words: Vec<&str> = lower
        .split(|c: char| !(c.is_alphanumeric() || matches!(c, '*' | '-' | '_')))
        .filter(|w| !w.is_empty())
        .collect();
    let command = words
        .iter()
        .position(|w| w.starts_with("command") || *w == "cmd")?;
    let before = words.get(..command)?;
    // The heading must name the five time fields before the command, with one or two words each.
    if !(5..=12).contains(&before.len()) {
        return None;
    }
    let last = *before.last()?;
    let is_user = ["user", "who", "owner", "account"]
        .iter()
        .any(|u| last.starts_with(u))
        || (last == "name" && before.iter().any(|w| w.starts_with("user")));
    let is_weekday = [
        "*",
        "dow",
        "wday",
        "weekday",
        "week",
        "day",
        "dayofweek",
        "day-of-week",
    ]
    .contains(&last);
    (is_user || is_weekday).then_some(is_user)
}

/// Decides whether the file has a user column, and gives the reason. It checks the path first, then the job lines, then
/// the comments.
pub(super) fn column<'a>(
    wish: UserColumn,
    place: &CrontabLocation,
    jobs: impl Iterator<Item = &'a str>,
    comments: impl Iterator<Item = &'a str>,
) -> (Option<bool>, &'static str) {
    match (wish, place) {
        (UserColumn::Yes, _) => return (Some(true), "as told"),
        (UserColumn::No, _) => return (Some(false), "as told"),
        (UserColumn::Auto, CrontabLocation::System) => {
            return (Some(true), "the file is a system crontab by its path");
        }
        (UserColumn::Auto, CrontabLocation::Spool(_)) => {
            return (Some(false), "the file is a user's crontab by its path");
        }
        (UserColumn::Auto, CrontabLocation::Other) => {}
    }
    let jobs = jobs.filter(|rest| !rest.is_empty() && !looks_like_field(split_word(rest).0));
    let mut have_commands = true;
    let found: Vec<FirstWordRole> = jobs
        .map(|rest| {
            let (command, _) = split_word(split_word(rest).1);
            have_commands &= command.starts_with('/') || is_program(command);
            first(rest)
        })
        .collect();
    if found.is_empty() {
        return (Some(false), "no line has a command to judge by");
    }
    if found.contains(&FirstWordRole::Program) {
        return (
            Some(false),
            "a line has a program right after its time fields",
        );
    }
    if found.contains(&FirstWordRole::User) {
        return (Some(true), "a user name comes before the commands");
    }
    // A comment copied from a template may name a user column that the file lacks, so the job lines must fit it too.
    match comments.filter_map(heading).last() {
        Some(true) if have_commands => (Some(true), "a comment names the user column"),
        Some(false) => (Some(false), "a comment says so"),
        _ => (
            None,
            "the word after the time fields may be a user or a program",
        ),
    }
}
