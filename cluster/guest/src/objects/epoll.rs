//! epoll. As in the kernel, an event queues an interest, and a wait checks whether it still holds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;

use afterimage_syscalls::Call;
use rustix::io::{Errno, Result};

use super::poll::{milliseconds, signal_mask};
use super::{Context, DONE, ERR, HUP, IN, Kind, Object, ObjectId, Objects, Reply, require, when};

const EDGE: u32 = libc::EPOLLET as u32;
const ONE_SHOT: u32 = libc::EPOLLONESHOT as u32;
const EXCLUSIVE: u32 = libc::EPOLLEXCLUSIVE as u32;
/// The only events that can be combined with `EPOLLEXCLUSIVE`.
const EXCLUSIVE_EVENTS: u32 =
    (libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLWAKEUP) as u32 | ERR | HUP | EDGE | EXCLUSIVE;
/// A harsh machine reports the events of one wait in this many in another order than they came.
const SHUFFLE_EVERY: u64 = 2;
/// The longest chain of instances that watch each other.
const CHAIN_MAX: usize = 5;
const EVENTS_MAX: i32 = i32::MAX / size_of::<libc::epoll_event>() as i32;

/// An interest outlives its descriptor while the object has another descriptor.
type Key = (i32, ObjectId);

#[derive(Default)]
struct Interest {
    events: u32,
    data: [u32; 2],
    is_queued: bool,
}

#[derive(Default)]
pub struct Epoll {
    interests: BTreeMap<Key, Interest>,
    queue: VecDeque<Key>,
}

impl Epoll {
    fn remove(&mut self, key: Key) {
        if self.interests.remove(&key).is_some_and(|it| it.is_queued) {
            self.queue.retain(|queued| *queued != key);
        }
    }
}

impl Objects {
    pub(super) fn open_epoll(&mut self, flags: i32) -> Result<Reply> {
        require(flags & !libc::EPOLL_CLOEXEC == 0, Errno::INVAL)?;
        Ok(Reply::opens(
            self.open(Kind::Epoll(Epoll::default()), 0),
            flags,
        ))
    }

    pub(super) fn close_epoll(&mut self, id: ObjectId, epoll: Epoll) {
        for (fd, target) in epoll.interests.into_keys() {
            self.object(target).watchers.remove(&(id, fd));
        }
    }

    /// Removes an object from every instance.
    pub(super) fn unwatch(&mut self, target: ObjectId) {
        for (id, fd) in mem::take(&mut self.object(target).watchers) {
            self.epoll(id)
                .expect("only epoll watches")
                .remove((fd, target));
        }
    }

    pub(super) fn notify(&mut self, id: ObjectId, key: Key, events: u32) {
        let epoll = self.epoll(id).expect("only epoll watches");
        let interest = epoll
            .interests
            .get_mut(&key)
            .expect("a watcher has an interest");
        if interest.events & events != 0 {
            if !mem::replace(&mut interest.is_queued, true) {
                epoll.queue.push_back(key);
            }
            self.wake(id, IN);
        }
    }

    pub(super) fn epoll_readiness(&self, epoll: &Epoll) -> u32 {
        let is_ready = |key: &Key| self.readiness(key.1) & epoll.interests[key].events != 0;
        when(epoll.queue.iter().any(is_ready), IN)
    }

    pub(super) fn epoll_control(
        &mut self,
        epoll_fd: u64,
        operation: i32,
        fd: u64,
        at: u64,
        cx: &Context,
    ) -> Result<Reply> {
        let [events, data @ ..]: [u32; 3] = match operation {
            libc::EPOLL_CTL_DEL => [0; 3],
            _ => cx.memory.get(at)?,
        };
        let (id, target) = (
            cx.object(epoll_fd, Errno::INVAL)?,
            cx.object(fd, Errno::PERM)?,
        );
        require(self.mode(target) != libc::S_IFCHR, Errno::PERM)?;
        require(id != target, Errno::INVAL)?;
        if events & EXCLUSIVE != 0 {
            let is_allowed = operation == libc::EPOLL_CTL_ADD && events & !EXCLUSIVE_EVENTS == 0;
            require(is_allowed && self.epoll(target).is_err(), Errno::INVAL)?;
        }
        let key = (fd as i32, target);
        let old = self.epoll(id)?.interests.get(&key).map(|it| it.events);
        match (operation, old) {
            (libc::EPOLL_CTL_ADD, None) => self.check_nesting(id, target)?,
            (libc::EPOLL_CTL_ADD, Some(_)) => return Err(Errno::EXIST),
            (libc::EPOLL_CTL_MOD, Some(old)) => {
                require(old & EXCLUSIVE == 0, Errno::INVAL)?;
            }
            (libc::EPOLL_CTL_DEL, Some(_)) => {
                self.epoll(id)?.remove(key);
                self.object(target).watchers.remove(&(id, key.0));
                return DONE;
            }
            (libc::EPOLL_CTL_MOD | libc::EPOLL_CTL_DEL, None) => return Err(Errno::NOENT),
            _ => return Err(Errno::INVAL),
        }
        self.object(target).watchers.insert((id, key.0));
        let interest = self.epoll(id)?.interests.entry(key).or_default();
        (interest.events, interest.data) = (events | ERR | HUP, data);
        if !interest.is_queued {
            self.notify(id, key, self.readiness(target));
        } else if self.readiness(target) & events != 0 {
            self.wake(id, IN);
        }
        DONE
    }

    fn check_nesting(&self, id: ObjectId, target: ObjectId) -> Result<()> {
        let above = self.levels(id, |object, _| {
            object.watchers.iter().map(|it| it.0).collect()
        });
        let below = self.levels(target, |_, epoll| {
            epoll.interests.keys().map(|it| it.1).collect()
        });
        let is_cycle = below.iter().any(|level| level.contains(&id));
        require(
            !is_cycle && above.len() + below.len() <= CHAIN_MAX,
            Errno::LOOP,
        )
    }

    /// The epoll instances at each distance from `start`.
    fn levels(
        &self,
        start: ObjectId,
        step: fn(&Object, &Epoll) -> Vec<ObjectId>,
    ) -> Vec<Vec<ObjectId>> {
        let (mut levels, mut next) = (Vec::new(), BTreeSet::from([start]));
        loop {
            let mut level = Vec::new();
            for id in mem::take(&mut next) {
                if let Kind::Epoll(epoll) = &self.all[&id].kind {
                    level.push(id);
                    next.extend(step(&self.all[&id], epoll));
                }
            }
            if level.is_empty() {
                return levels;
            }
            levels.push(level);
        }
    }

    pub(super) fn epoll_wait(&mut self, call: Call, cx: &mut Context) -> Result<Reply> {
        let [fd, at, limit, timeout, mask_at, mask_len] = call.args;
        let timeout_ns = match call.number {
            libc::SYS_epoll_pwait2 => cx.memory.duration_ns(timeout, 1)?,
            _ => milliseconds(timeout),
        };
        let mask_at = signal_mask(when(call.number != libc::SYS_epoll_wait, mask_at), mask_len)?;
        let id = cx.object(fd, Errno::INVAL)?;
        require((1..=EVENTS_MAX).contains(&(limit as i32)), Errno::INVAL)?;
        let Kind::Epoll(epoll) = &self.all[&id].kind else {
            return Err(Errno::INVAL);
        };
        let (mut found, mut outcomes) = (Vec::new(), Vec::new());
        for key in &epoll.queue {
            let Interest { events, data, .. } = epoll.interests[key];
            let events = events & self.readiness(key.1);
            outcomes.push((*key, events != 0));
            found.extend((events != 0).then_some([events, data[0], data[1]]));
            if found.len() as i32 == limit as i32 {
                break;
            }
        }
        let harshness = self.harshness;
        if found.len() > 1 && harshness.strikes(SHUFFLE_EVERY, || self.draw()) {
            found.sort_by_cached_key(|_| self.draw());
        }
        // Nothing has changed yet, so a bad address loses no event.
        cx.memory.write(at, bytemuck::cast_slice(&found))?;
        let epoll = self.epoll(id)?;
        epoll.queue.drain(..outcomes.len());
        for (key, is_reported) in outcomes {
            let interest = epoll.interests.get_mut(&key).expect("it was queued");
            interest.is_queued = is_reported && interest.events & (EDGE | ONE_SHOT) == 0;
            // At the back, so that a small limit starves no descriptor.
            epoll.queue.extend(interest.is_queued.then_some(key));
            if is_reported && interest.events & ONE_SHOT != 0 {
                interest.events = 0;
            }
        }
        if found.is_empty()
            && let Some(blocks) = cx.block(timeout_ns, false, mask_at)
        {
            self.object(id).awaited |= IN;
            cx.progress.object = Some(id);
            return Ok(blocks);
        }
        Ok(Reply::Done(found.len() as i64))
    }

    fn epoll(&mut self, id: ObjectId) -> Result<&mut Epoll> {
        match &mut self.object(id).kind {
            Kind::Epoll(epoll) => Ok(epoll),
            _ => Err(Errno::INVAL),
        }
    }
}
