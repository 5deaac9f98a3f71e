//! After REPLICAOF, the cluster replicates a Redis or Valkey, the *source*. This file translates
//! the commands of the source's replication stream into operations for the Raft log. The import of
//! an AOF file uses the same translation.
//!
//! The commands pass the same parsers and length limits as those of clients. They pass no ACL
//! check, because the source has done that.

use std::sync::Arc;

use nodesync_base::types::{Database, Expiry, Level, UnixTime};
use nodesync_base::values::STREAM_NAME_LEN_MAX;
use nodesync_commands::table::{Args, ParsedCommand, Reply, ReplyShape};
use nodesync_commands::{Command, Edit, EditCollection, Idmp, Scripted, StreamChange};

use crate::admission::databases::RequestContext;
use crate::admission::read_in;
use crate::command::{self, Handler, JobStep, LibraryStep};
use crate::connection::state::ConnState;
use crate::psync;
use crate::server::info::{Limits, ServerInfo};

/// The result of translating one command of the source.
#[derive(Debug)]
pub enum TranslatedCommand {
    /// A write or a Pub/Sub message was appended to the output, or nothing if no data changes.
    Encoded {
        /// True if the write may hold up the log for a while.
        may_take_long: bool,
    },
    /// A change of the function libraries, which needs the Lua interpreter.
    Library(LibraryStep),
}

const SHORT: TranslatedCommand = TranslatedCommand::Encoded { may_take_long: false };

/// Translates the commands of a source with the settings of one node.
pub struct ReplicationTranslator {
    conn: ConnState,
}

impl ReplicationTranslator {
    /// A translator for a cluster of this feature level (the version of commands that all members
    /// understand).
    pub fn new(server_info: Arc<ServerInfo>, level: Level) -> ReplicationTranslator {
        let mut conn = ConnState::new(0, server_info);
        conn.node.level = level;
        ReplicationTranslator { conn }
    }

    /// The limits of the node.
    pub fn limits(&self) -> &Limits {
        &self.conn.server_info.limits
    }

    /// The database with this number. An error says which setting excludes it.
    pub fn database(&self, number: u32) -> Result<Database, String> {
        let count = self.limits().databases;
        let known = u8::try_from(number).ok().filter(|number| usize::from(*number) < count);
        known.map(Database).ok_or_else(|| format!("--databases allows {count}"))
    }

    /// Checks the length of a key, and that of a string or an argument.
    pub fn check_lengths(&self, key_len: usize, value_len: usize) -> Result<(), String> {
        let Limits { key_bytes_max, value_bytes_max, .. } = *self.limits();
        if key_len > key_bytes_max {
            return Err(format!("{key_len} bytes, and --max-key-size allows {key_bytes_max}"));
        }
        if value_len > value_bytes_max {
            return Err(format!(
                "{value_len} bytes, and --max-value-size allows {value_bytes_max}"
            ));
        }
        Ok(())
    }

    /// Appends the log operation for the `source` command to `out`. `clock` is this node's time.
    ///
    /// # Errors
    /// The reason why this cluster cannot execute the command.
    pub fn translate(
        &self,
        source: &psync::Command,
        clock: UnixTime,
        out: &mut Vec<u8>,
    ) -> Result<TranslatedCommand, String> {
        let (request, spans) = Args::join(&source.words).ok_or("it is too long")?;
        let args = Args::new(&request, &spans);
        let spec = command::find(args.at(0)).ok_or("NodeSync has no such command")?;
        let spec = spec.resolve(args).map_err(text_of)?;
        let key_len = spec.key_words(args, args.count()).map(|(word, _)| args.at(word).len()).max();
        // The value in a payload is checked when it is decoded.
        let value_len = args.rest(1).map(<[u8]>::len).max().filter(|_| !command::is_restore(spec));
        self.check_lengths(key_len.unwrap_or(0), value_len.unwrap_or(0))?;
        match (spec.handler, spec.name) {
            (Handler::Store(_), _) => {}
            (_, name @ ("publish" | "spublish")) => {
                let (is_sharded, channel, message) = (name == "spublish", args.at(1), args.at(2));
                Command::from(Scripted::Publish { is_sharded, channel, message }).encode(out);
                return Ok(SHORT);
            }
            (Handler::Script(parse), _) => {
                return match parse(args).map_err(text_of)? {
                    JobStep::Library(step) => Ok(TranslatedCommand::Library(step)),
                    // Redis 6 replicates its script cache. Skip that: clients reload after
                    // NOSCRIPT.
                    JobStep::Load(_) | JobStep::Flush => Ok(SHORT),
                    _ => Err("the source must replicate the effects of scripts".into()),
                };
            }
            _ => return Err("it is no write".into()),
        }
        let (database, log) = (self.database(source.database)?, self.conn.node.level);
        let context = RequestContext { database, limits: self.limits(), log, may_wait: false };
        let mut names = Vec::new();
        let parsed = read_in(spec, args, context, &mut names).map_err(text_of)?;
        let ParsedCommand { mut command, shape } = parsed;
        match shape {
            ReplyShape::Late(error, _) => return Err(error.into()),
            // Such as PFCOUNT, which Redis replicates because it caches the count in the value.
            _ if !command.is_write() => return Ok(SHORT),
            _ if command.level() > log => return Err("it needs a higher feature level".into()),
            _ => {}
        }
        command.configure(&self.conn);
        // The store applies a source's writes without a clock (`store/apply/follow.rs`), so make
        // all times absolute here.
        command.fix_time(clock);
        command.change_expiries(|expiry| {
            if let Expiry::After(millis) = *expiry {
                *expiry = Expiry::At(UnixTime(clock.0.saturating_add(millis)));
            }
        });
        if let Some((producer, message)) = &source.idmp
            && let Command::EditCollection(EditCollection { edit, .. }) = &mut command
            && let Edit::StreamEdit(edit) = edit
            && let StreamChange::XAdd(add) = &mut *edit.change
        {
            check_names(producer, message.as_deref())?;
            add.idmp = Some(Idmp { producer, message: message.as_deref() });
        }
        command.encode(out);
        Ok(TranslatedCommand::Encoded { may_take_long: command.may_take_long() })
    }
}

/// Checks the producer and message ids of XADD's IDMP, which have bypassed the parser.
fn check_names(producer: &[u8], message: Option<&[u8]>) -> Result<(), String> {
    let fits = producer.len().max(message.map_or(0, <[u8]>::len)) <= STREAM_NAME_LEN_MAX;
    fits.then_some(()).ok_or_else(|| "an id of IDMP is too long".into())
}

fn text_of(reply: Reply) -> String {
    match reply {
        Reply::Error(text) => text.into_owned(),
        reply => format!("{reply:?}"),
    }
}
