//! The trait of each data model, once with `async` methods and once with blocking ones.

/// The data models, as types that select a trait.
pub mod model {
    pub struct Register;
    pub struct Kv;
    pub struct Set;
    pub struct Queue;
    pub struct Log;
    pub struct ListAppend;
}

macro_rules! client_traits {
    ($style:ident, needs_runtime: $needs_runtime:literal $(, $async:tt, $await:tt)?) => {
        use serde_json::json;

        use super::model;
        use crate::adapter::{
            Answer, ClientMistake, ClientResult, Perform, Request, TransactionPart, text,
        };
        use crate::node::$style;

        /// A client of keys that each hold a number, which is passed as text. The operations on each key
        /// must be linearizable.
        pub trait RegisterClient {
            $($async)? fn write(&mut self, key: &str, value: &str) -> ClientResult<()>;

            /// `None` if the key has never been written.
            $($async)? fn read(&mut self, key: &str) -> ClientResult<Option<String>>;

            /// Writes `new` if the key has `old`, and returns whether it had. It is called only if
            /// [`operations`](crate::Cluster::operations) has `cas`.
            $($async)? fn cas(&mut self, key: &str, old: &str, new: &str) -> ClientResult<bool> {
                let _ = (key, old, new);
                Err(ClientMistake::Unimplemented("cas").into())
            }
        }

        impl<C: RegisterClient> Perform<model::Register, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                let Request { key, value, .. } = request;
                Ok(match request.operation.as_str() {
                    "read" => Answer::Found(self.read(key)$(.$await)??.into()),
                    "write" => self.write(key, &text(value))$(.$await)?.map(|()| Answer::Done)?,
                    "cas" => {
                        let (old, new) = (text(&value[0]), text(&value[1]));
                        let has_swapped = self.cas(key, &old, &new)$(.$await)??;
                        if has_swapped { Answer::Done } else { Answer::Declined }
                    }
                    other => unreachable!("a register has no operation {other}"),
                })
            }
        }

        /// A client of keys that each hold a text. The operations on each key must be linearizable.
        pub trait KvClient {
            $($async)? fn put(&mut self, key: &str, value: &str) -> ClientResult<()>;

            /// `None` if the key has never been written.
            $($async)? fn get(&mut self, key: &str) -> ClientResult<Option<String>>;

            /// Adds `value` to the end of the key's text. It is called only if
            /// [`operations`](crate::Cluster::operations) has `append`.
            $($async)? fn append(&mut self, key: &str, value: &str) -> ClientResult<()> {
                let _ = (key, value);
                Err(ClientMistake::Unimplemented("append").into())
            }
        }

        impl<C: KvClient> Perform<model::Kv, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                let Request { key, value, .. } = request;
                Ok(match request.operation.as_str() {
                    "get" => Answer::Found(self.get(key)$(.$await)??.into()),
                    "put" => self.put(key, &text(value))$(.$await)?.map(|()| Answer::Done)?,
                    "append" => self.append(key, &text(value))$(.$await)?.map(|()| Answer::Done)?,
                    other => unreachable!("a key-value store has no operation {other}"),
                })
            }
        }

        /// A client of one set, which must keep each acknowledged element and invent none.
        pub trait SetClient {
            $($async)? fn add(&mut self, value: &str) -> ClientResult<()>;

            /// All elements. Return an error rather than a part of them.
            $($async)? fn read(&mut self) -> ClientResult<Vec<String>>;
        }

        impl<C: SetClient> Perform<model::Set, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                Ok(match request.operation.as_str() {
                    "read" => Answer::Found(self.read()$(.$await)??.into()),
                    "add" => self.add(&text(&request.value))$(.$await)?.map(|()| Answer::Done)?,
                    other => unreachable!("a set has no operation {other}"),
                })
            }
        }

        /// A client of one queue, which must deliver each acknowledged element and invent none.
        pub trait QueueClient {
            $($async)? fn enqueue(&mut self, value: &str) -> ClientResult<()>;

            /// `None` if the queue is empty.
            $($async)? fn dequeue(&mut self) -> ClientResult<Option<String>>;

            /// Takes all elements that are left.
            $($async)? fn drain(&mut self) -> ClientResult<Vec<String>>;
        }

        impl<C: QueueClient> Perform<model::Queue, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                let value = &request.value;
                Ok(match request.operation.as_str() {
                    "enqueue" => self.enqueue(&text(value))$(.$await)?.map(|()| Answer::Done)?,
                    "dequeue" => Answer::Found(self.dequeue()$(.$await)??.into()),
                    "drain" => Answer::Found(self.drain()$(.$await)??.into()),
                    other => unreachable!("a queue has no operation {other}"),
                })
            }
        }

        /// A client of one log, whose readers must all see the same entries in the same order.
        pub trait LogClient {
            /// Returns the entry's position, if the service tells it.
            $($async)? fn append(&mut self, value: &str) -> ClientResult<Option<u64>>;

            /// The positions and the values of all entries that the node has, from `start` on.
            $($async)? fn read(&mut self, start: u64) -> ClientResult<Vec<(u64, String)>>;
        }

        impl<C: LogClient> Perform<model::Log, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                Ok(match request.operation.as_str() {
                    "append" => Answer::Placed(self.append(&text(&request.value))$(.$await)??),
                    "read" => Answer::Found(json!(self.read(request.from)$(.$await)??)),
                    other => unreachable!("a log has no operation {other}"),
                })
            }
        }

        /// A client of transactions on keys that each hold a list.
        pub trait ListAppendClient {
            /// Performs the parts in order, as one transaction. Returns the list that each read has found.
            $($async)? fn transact(
                &mut self,
                parts: &[TransactionPart],
            ) -> ClientResult<Vec<Vec<String>>>;
        }

        impl<C: ListAppendClient> Perform<model::ListAppend, $style> for C {
            const NEEDS_RUNTIME: bool = $needs_runtime;

            async fn perform(&mut self, request: &Request) -> ClientResult<Answer> {
                let lists = self.transact(&request.transaction())$(.$await)??;
                Ok(Answer::Found(request.with_lists(lists)?))
            }
        }
    };
}

#[expect(async_fn_in_trait, reason = "an adapter has one thread")]
pub mod asynchronous {
    client_traits!(Async, needs_runtime: true, async, await);
}

/// The traits for clients without `async`, which run outside of any runtime.
pub mod blocking {
    client_traits!(Blocking, needs_runtime: false);
}
