//! Tasks that become another user: which child agent runs them, and how long that child lives.
//!
//! Ansible runs sudo for each task. So each task has the groups, home and number that the user has then, and no process keeps
//! `usermod` or `userdel` from changing him. Here too each task has a child of its own. Only root's child stays, because nearly all
//! tasks use it and nobody removes root.

use super::{AgentServer, TaskSlot, TaskTable};
use crate::context::{FramePort, lock};
use crate::users::{self, PasswdEntry};
use crate::wire::{AgentRefusal, ControlMessage, Frame, MAGIC, RefusalKind, read_frame};
use crate::{BecomeUser, ModuleTask, privilege_escalation};
use std::io::{BufReader, Read, Write};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;

/// Tasks with equal keys share a child.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum ChildKey {
    /// Root with his supplementary groups. When his account changes, the next task gets a new child. The old one stays
    /// until the connection closes: tunnels and streams may still use it.
    Root(Arc<(BecomeUser, PasswdEntry, Vec<u32>)>),
    /// Any other user, for the task with this id.
    Task(u64),
}

impl ChildKey {
    fn new(who: &BecomeUser, id: u64) -> Self {
        let root = users::local_user(&who.user).filter(|user| user.uid == 0);
        root.map_or(Self::Task(id), |root| {
            let groups = users::groups_with(&root.name);
            let groups = groups.iter().map(|group| group.gid).collect();
            Self::Root(Arc::new((who.clone(), root, groups)))
        })
    }
}

impl AgentServer {
    /// Gives a task to the child of its user, which is started if there is none.
    pub(super) fn begin_in_child(
        self: &Arc<Self>,
        table: &mut TaskTable,
        who: BecomeUser,
        id: u64,
        task: Box<ModuleTask>,
    ) {
        let key = ChildKey::new(&who, id);
        let child = table.children.entry(key.clone()).or_insert_with(|| {
            let (sender, receiver) = channel();
            table.alive += 1;
            let (server, key) = (Arc::clone(self), key.clone());
            thread::spawn(move || server.keep_child(&key, &who, &receiver));
            sender
        });
        child
            .send(Frame::Control(ControlMessage::Run { id, task }))
            .ok();
        table.tasks.insert(id, TaskSlot::Child(key));
    }

    /// Starts the agent of another user and passes frames to it until its queue is closed.
    fn keep_child(self: &Arc<Self>, key: &ChildKey, who: &BecomeUser, frames: &Receiver<Frame>) {
        match privilege_escalation::start(who, &self.program) {
            Err(refusal) => self.lose_child(key, &refusal),
            Ok(mut agent) => {
                let (server, key, user) = (Arc::clone(self), key.clone(), who.user.clone());
                let reader = thread::spawn(move || server.relay(&key, &user, agent.stdout));
                let mut open = agent.stdin.write_all(MAGIC).is_ok();
                for frame in frames {
                    // A pipe is faster than compression.
                    open = open
                        && frame
                            .encode_with(false)
                            .is_ok_and(|bytes| agent.stdin.write_all(&bytes).is_ok());
                }
                drop(agent.stdin);
                let last = reader.join().ok().flatten();
                agent.process.wait().ok();
                // Not before the process is gone: the next task may remove its user.
                if let Some((id, result)) = last {
                    self.leave(id);
                    self.send(&result).ok();
                }
            }
        }
        lock(&self.table).alive -= 1;
        self.gone.notify_all();
    }

    /// Passes on what a child says, until it ends. The result of a child that has only one task is returned instead.
    fn relay(
        self: &Arc<Self>,
        key: &ChildKey,
        user: &str,
        stdout: impl Read,
    ) -> Option<(u64, Frame)> {
        let mut stdout = BufReader::with_capacity(256 * 1024, stdout);
        let reason = loop {
            let frame = match read_frame(&mut stdout) {
                Ok(Some(frame)) => frame,
                Ok(None) => break String::new(),
                Err(error) => break format!(": {error}"),
            };
            if let Frame::Control(
                ControlMessage::Done { id, .. } | ControlMessage::Refused { id, .. },
            ) = &frame
            {
                if let ChildKey::Task(own) = key {
                    // Closes the child's input, which ends it.
                    lock(&self.table).children.remove(key);
                    return Some((*own, frame));
                }
                self.leave(*id);
            }
            self.send(&frame).ok();
            self.gone.notify_all();
        };
        let refusal = AgentRefusal {
            kind: RefusalKind::Lost,
            message: format!("the agent of user {user} exited while its task was running{reason}"),
        };
        self.lose_child(key, &refusal);
        None
    }

    /// Forgets a child that couldn't start or has ended, and tells so of every task that it had.
    fn lose_child(self: &Arc<Self>, key: &ChildKey, refusal: &AgentRefusal) {
        let mut table = lock(&self.table);
        table.children.remove(key);
        let orphans: Vec<u64> = table
            .tasks
            .iter()
            .filter(|(_, slot)| matches!(slot, TaskSlot::Child(child) if child == key))
            .map(|(id, _)| *id)
            .collect();
        drop(table);
        for id in orphans {
            self.leave(id);
            self.send(&Frame::Control(ControlMessage::Refused {
                id,
                refusal: refusal.clone(),
            }))
            .ok();
        }
        self.gone.notify_all();
    }
}
