//! Reads the options of mqadmin's commands. All forms that commons-cli's `DefaultParser` accepts
//! are valid, because scripts use them: `-t X`, `-tX`, `-t=X`, `--topic X`, `--topic=X`, `-topic
//! X`, `-lh`, `--` and unambiguous beginnings of long names.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use skua_cluster::failure::UsageError;

/// One option. `short` may have several letters (`-qn`) or be empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CliOption {
    pub short: &'static str,
    pub long: &'static str,
    pub takes_value: bool,
    pub required: bool,
    pub help: &'static str,
}

/// The declaration of one or several options. Missing ones are reported in the order of the table.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OptionSpec {
    One(CliOption),
    /// Exactly one of these must be given.
    OneOf(&'static [CliOption]),
}

/// An optional option with a value.
pub(crate) const fn value(
    short: &'static str,
    long: &'static str,
    help: &'static str,
) -> OptionSpec {
    OptionSpec::One(alternative(short, long, help))
}

/// An option that must be given.
pub(crate) const fn required(
    short: &'static str,
    long: &'static str,
    help: &'static str,
) -> OptionSpec {
    OptionSpec::One(CliOption { short, long, takes_value: true, required: true, help })
}

/// An option without a value.
pub(crate) const fn flag(
    short: &'static str,
    long: &'static str,
    help: &'static str,
) -> OptionSpec {
    OptionSpec::One(switch(short, long, help))
}

const fn switch(short: &'static str, long: &'static str, help: &'static str) -> CliOption {
    CliOption { short, long, takes_value: false, required: false, help }
}

/// A member of [`OptionSpec::OneOf`].
pub(crate) const fn alternative(
    short: &'static str,
    long: &'static str,
    help: &'static str,
) -> CliOption {
    CliOption { short, long, takes_value: true, required: false, help }
}

const HELP_OPTION: OptionSpec = flag("h", "help", "Print help");
/// The options that only Skua has; every command accepts them. Their names must be written in full,
/// so that every abbreviation of Java's options keeps its meaning.
pub(crate) const SKUA_OPTIONS: [CliOption; 3] = [
    switch("", "json", "Print the answer as JSON, one value a line"),
    switch("", "dry-run", "Change nothing; print the requests that would change something"),
    alternative("", "timeout", "Longest wait for one answer of a server, in seconds (5)"),
];

const NAMESRV_OPTION: OptionSpec =
    value("n", "namesrvAddr", "Name server address list, eg: '192.168.0.1:9876;192.168.0.2:9876'");

impl CliOption {
    /// The short name, or the long one if there is no short name.
    pub(crate) fn key(&self) -> &'static str {
        if self.short.is_empty() { self.long } else { self.short }
    }
}

/// All options that one command accepts: its own, `-h`, `-n` and [`SKUA_OPTIONS`].
#[derive(Clone, Debug)]
pub(crate) struct CommandSyntax {
    entries: Vec<OptionSpec>,
}

/// The options on the command line.
#[derive(Clone, Debug, Default)]
pub(crate) struct ParsedOptions {
    values: BTreeMap<&'static str, Option<String>>,
    /// The options that the command has asked for.
    read: RefCell<BTreeSet<&'static str>>,
}

impl ParsedOptions {
    pub(crate) fn has(&self, key: &str) -> bool {
        self.read(key).is_some()
    }

    fn read(&self, key: &str) -> Option<&Option<String>> {
        let (key, value) = self.values.get_key_value(key)?;
        self.read.borrow_mut().insert(key);
        Some(value)
    }

    /// The options that were given, but that nobody has asked for.
    pub(crate) fn unread(&self) -> impl Iterator<Item = &'static str> {
        self.values.keys().copied().filter(|key| !self.read.borrow().contains(key))
    }

    /// The value of option `key` without blanks around it.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.read(key)?.as_deref().map(str::trim)
    }
}

impl CommandSyntax {
    pub(crate) fn new(options: &[OptionSpec]) -> Self {
        let mut entries = vec![HELP_OPTION];
        // Some commands declare -n themselves.
        let own_namesrv = options.iter().flat_map(|entry| entry.opts()).any(|opt| opt.short == "n");
        if !own_namesrv {
            entries.push(NAMESRV_OPTION);
        }
        entries.extend_from_slice(options);
        Self { entries }
    }

    /// All options but [`SKUA_OPTIONS`].
    pub(crate) fn all(&self) -> impl Iterator<Item = CliOption> {
        self.opts().copied()
    }

    fn opts(&self) -> impl Iterator<Item = &CliOption> {
        self.entries.iter().flat_map(|entry| entry.opts())
    }

    /// Reads `--name` or `--name=value` if it is one of [`SKUA_OPTIONS`].
    fn own(token: &str) -> Option<(CliOption, Option<&str>)> {
        let body = token.strip_prefix("--")?;
        let (name, value) = match body.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        let opt = SKUA_OPTIONS.into_iter().find(|opt| opt.long == name)?;
        (opt.takes_value || value.is_none()).then_some((opt, value))
    }

    fn by_short(&self, name: &str) -> Option<CliOption> {
        self.opts().find(|opt| !opt.short.is_empty() && opt.short == name).copied()
    }

    /// The options whose long name begins with `name`, or only the one with exactly this name.
    fn by_long(&self, name: &str) -> Vec<CliOption> {
        if let Some(exact) = self.opts().find(|opt| opt.long == name) {
            return vec![*exact];
        }
        self.opts().filter(|opt| opt.long.starts_with(name)).copied().collect()
    }

    fn one_by_long(&self, name: &str, token: &str) -> Result<CliOption, UsageError> {
        match self.by_long(name).as_slice() {
            [] => Err(UsageError::Unknown(token.to_owned())),
            [opt] => Ok(*opt),
            many => Err(UsageError::Ambiguous {
                given: token.to_owned(),
                could_be: many.iter().map(|opt| opt.long).collect(),
            }),
        }
    }

    /// Reads `args`. Like Java's tool, it ignores words that are no options.
    pub(crate) fn parse(&self, args: &[String]) -> Result<ParsedOptions, UsageError> {
        let mut given = ParsedOptions::default();
        let mut waiting: Option<CliOption> = None;
        for token in args {
            if let Some(opt) = waiting
                && !self.is_option(token)
            {
                given.values.insert(opt.key(), Some(without_quotes(token)));
                waiting = None;
                continue;
            }
            if let Some(opt) = waiting.take() {
                return Err(UsageError::MissingValue(opt.key()));
            }
            if token == "--" {
                break;
            } else if let Some((opt, value)) = Self::own(token) {
                waiting = self.select(opt, value, &mut given)?;
            } else if let Some(name) = token.strip_prefix("--") {
                waiting = self.long(name, token, &mut given)?;
            } else if token.starts_with('-') && token.len() > 1 {
                waiting = self.short_or_long(token, &mut given)?;
            }
        }
        if let Some(opt) = waiting {
            return Err(UsageError::MissingValue(opt.key()));
        }
        if given.has("h") {
            return Ok(given);
        }
        self.check_required(&given)?;
        Ok(given)
    }

    fn long(
        &self,
        name: &str,
        token: &str,
        given: &mut ParsedOptions,
    ) -> Result<Option<CliOption>, UsageError> {
        match name.split_once('=') {
            None => {
                let opt = self.one_by_long(name, token)?;
                self.select(opt, None, given)
            }
            Some((name, value)) => {
                let opt = self.one_by_long(name, token)?;
                if !opt.takes_value {
                    return Err(UsageError::Unknown(token.to_owned()));
                }
                self.select(opt, Some(value), given)
            }
        }
    }

    fn short_or_long(
        &self,
        token: &str,
        given: &mut ParsedOptions,
    ) -> Result<Option<CliOption>, UsageError> {
        let body = token.trim_start_matches('-');
        if let Some(opt) = self.by_short(body) {
            return self.select(opt, None, given);
        }
        if let Some((name, value)) = body.split_once('=') {
            let found = match self.by_short(name) {
                Some(opt) => Some(opt),
                None => self.by_long(name).first().copied(),
            };
            if let Some(opt) = found.filter(|opt| opt.takes_value) {
                return self.select(opt, Some(value), given);
            }
        } else if !self.by_long(body).is_empty() {
            let opt = self.one_by_long(body, token)?;
            return self.select(opt, None, given);
        }
        self.concatenated(body, token, given)
    }

    /// `-lh` is `-l -h`; `-tNAME` is `-t NAME`.
    fn concatenated(
        &self,
        body: &str,
        token: &str,
        given: &mut ParsedOptions,
    ) -> Result<Option<CliOption>, UsageError> {
        for (at, letter) in body.char_indices() {
            let end = at + letter.len_utf8();
            let Some(opt) = self.by_short(&body[at..end]) else {
                return Err(UsageError::Unknown(token.to_owned()));
            };
            let rest = &body[end..];
            if opt.takes_value && !rest.is_empty() {
                return self.select(opt, Some(rest), given);
            }
            let waiting = self.select(opt, None, given)?;
            if waiting.is_some() {
                return Ok(waiting);
            }
        }
        Ok(None)
    }

    /// Records `opt`. Returns it if the next word must be its value.
    fn select(
        &self,
        opt: CliOption,
        value: Option<&str>,
        given: &mut ParsedOptions,
    ) -> Result<Option<CliOption>, UsageError> {
        for entry in &self.entries {
            let OptionSpec::OneOf(group) = entry else { continue };
            if !group.iter().any(|member| member.key() == opt.key()) {
                continue;
            }
            let before =
                group.iter().find(|member| member.key() != opt.key() && given.has(member.key()));
            if let Some(before) = before {
                return Err(UsageError::AlreadySelected { given: opt.key(), before: before.key() });
            }
        }
        given.values.insert(opt.key(), value.map(without_quotes));
        Ok((opt.takes_value && value.is_none()).then_some(opt))
    }

    /// True if a word is an option. Other words can be values, such as `-1` and `-key`.
    fn is_option(&self, token: &str) -> bool {
        if !token.starts_with('-') || token.len() < 2 || token.parse::<f64>().is_ok() {
            return false;
        }
        if Self::own(token).is_some() {
            return true;
        }
        let body = token.trim_start_matches('-');
        let name = body.split_once('=').map_or(body, |(name, _)| name);
        if !self.by_long(name).is_empty() && !name.is_empty() {
            return true;
        }
        if token.starts_with("--") {
            return false;
        }
        let first = name.chars().next().map_or(0, char::len_utf8);
        self.by_short(name).is_some() || (first > 0 && self.by_short(&name[..first]).is_some())
    }

    fn check_required(&self, given: &ParsedOptions) -> Result<(), UsageError> {
        let missing: Vec<String> = self
            .entries
            .iter()
            .filter_map(|entry| match entry {
                OptionSpec::One(opt) => {
                    (opt.required && !given.has(opt.key())).then(|| opt.key().to_owned())
                }
                OptionSpec::OneOf(group) => {
                    let none = !group.iter().any(|opt| given.has(opt.key()));
                    none.then(|| {
                        let members: Vec<String> = group
                            .iter()
                            .map(|opt| format!("-{} {}", opt.short, opt.help))
                            .collect();
                        format!("[{}]", members.join(", "))
                    })
                }
            })
            .collect();
        if missing.is_empty() { Ok(()) } else { Err(UsageError::MissingRequired(missing)) }
    }

    /// All options of Java's tool in the order of its help, with their group and whether they are
    /// required.
    pub(crate) fn documented(&self) -> Vec<(CliOption, Option<&'static [CliOption]>, bool)> {
        let mut list = Vec::new();
        for entry in &self.entries {
            match *entry {
                OptionSpec::One(opt) => list.push((opt, None, opt.required)),
                OptionSpec::OneOf(group) => {
                    list.extend(group.iter().map(|o| (*o, Some(group), true)))
                }
            }
        }
        list.sort_by_key(|(opt, _, _)| (opt.key().to_lowercase(), opt.key()));
        list
    }
}

impl OptionSpec {
    fn opts(&self) -> &[CliOption] {
        match self {
            Self::One(opt) => std::slice::from_ref(opt),
            Self::OneOf(group) => group,
        }
    }
}

/// Removes one pair of double quotes around a value, as commons-cli does.
fn without_quotes(value: &str) -> String {
    value
        .strip_prefix('"')
        .and_then(|value| value.strip_suffix('"'))
        .filter(|inner| !inner.contains('"'))
        .unwrap_or(value)
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: &[OptionSpec] = &[
        OptionSpec::OneOf(&[
            alternative("b", "brokerAddr", "create topic to which broker"),
            alternative("c", "clusterName", "create topic to which cluster"),
        ]),
        value("a", "attributes", "attribute(+a=b,+c=d,-e)"),
        required("t", "topic", "topic name"),
        value("qn", "totalQueueNum", "number of queues"),
        flag("l", "list", "Use list format to print data"),
    ];

    fn parse(line: &str) -> Result<ParsedOptions, UsageError> {
        let args: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        CommandSyntax::new(OPTIONS).parse(&args)
    }

    #[test]
    fn every_form_of_a_value_is_read() {
        for line in [
            "-b x -t T",
            "-bx -tT",
            "-b=x -t=T",
            "--brokerAddr x --topic T",
            "--brokerAddr=x --topic=T",
            "-brokerAddr x -topic T",
            "--broker x --top T",
        ] {
            let given = parse(line).expect(line);
            assert_eq!((given.get("b"), given.get("t")), (Some("x"), Some("T")), "{line}");
        }
    }

    #[test]
    fn short_names_of_two_letters_and_joined_flags_are_read() {
        let given = parse("-b x -t T -qn 4 -l").expect("valid");
        assert_eq!(given.get("qn"), Some("4"));
        assert!(given.has("l"));
        assert!(parse("-lh").expect("help needs nothing else").has("h"));
    }

    #[test]
    fn values_that_begin_with_a_dash_are_values_unless_they_name_an_option() {
        assert_eq!(
            parse("-b x -t T -a -message.type").expect("valid").get("a"),
            Some("-message.type")
        );
        assert_eq!(parse("-b x -t -1").expect("valid").get("t"), Some("-1"));
        assert_eq!(parse("-b x -t -l").unwrap_err(), UsageError::MissingValue("t"));
    }

    #[test]
    fn errors_have_the_text_of_commons_cli() {
        let told = |line: &str| parse(line).unwrap_err().to_string();
        assert_eq!(told("-b x -t T -Z"), "Unrecognized option: -Z");
        assert_eq!(told("-b x -t"), "Missing argument for option: t");
        assert_eq!(told("-b x"), "Missing required option: t");
        assert_eq!(
            told(""),
            "Missing required options: [-b create topic to which broker, -c create topic to which cluster], t"
        );
        assert_eq!(
            told("-b x -c y -t T"),
            "The option 'c' was specified but an option from this group has already been selected: 'b'"
        );
    }

    #[test]
    fn own_options_are_read_in_full_and_never_shadow_one_of_javas() {
        let given = parse("-b x --timeout 3 -t T --json --dry-run").expect("valid");
        assert_eq!(given.get("timeout"), Some("3"));
        assert!(given.has("json") && given.has("dry-run"));
        assert_eq!(parse("-b x --top T").expect("a beginning").get("t"), Some("T"));
        assert_eq!(parse("-b x -t T --timeout").unwrap_err(), UsageError::MissingValue("timeout"));
        assert_eq!(parse("-b x -t T --js").unwrap_err(), UsageError::Unknown("--js".to_owned()));
    }

    #[test]
    fn words_that_are_no_options_are_ignored() {
        assert_eq!(parse("extra -b x -t T -- -Z").expect("valid").get("t"), Some("T"));
    }
}
