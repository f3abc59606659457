//! The search index tantivy as a program for `afterimage test`: one document per key, committed
//! after each batch. `store::main` (in `programs/store`) provides the workload and the check.

use std::path::Path;
use std::process::ExitCode;

use store::{Changes, Result, State, Store};
use tantivy::collector::DocSetCollector;
use tantivy::directory::MmapDirectory;
use tantivy::query::AllQuery;
use tantivy::schema::{Field, INDEXED, STORED, Schema, Value};
use tantivy::{Index, IndexWriter, TantivyDocument, Term};

struct Tantivy {
    index: Index,
    writer: IndexWriter<TantivyDocument>,
    key: Field,
    value: Field,
}

impl Store for Tantivy {
    fn open(dir: &Path) -> Result<Self> {
        let dir = dir.join("index");
        std::fs::create_dir_all(&dir)?;
        let mut schema = Schema::builder();
        let key = schema.add_u64_field("key", INDEXED | STORED);
        let value = schema.add_bytes_field("value", STORED);
        let index = Index::open_or_create(MmapDirectory::open(dir)?, schema.build())?;
        let (threads, memory_bytes) = (1, 15_000_000);
        let writer = index.writer_with_num_threads(threads, memory_bytes)?;
        Ok(Tantivy {
            index,
            writer,
            key,
            value,
        })
    }

    fn commit(&mut self, changes: &Changes) -> Result<()> {
        for (key, value) in changes {
            self.writer
                .delete_term(Term::from_field_u64(self.key, *key));
            if let Some(value) = value {
                let mut document = TantivyDocument::new();
                document.add_u64(self.key, *key);
                document.add_bytes(self.value, value);
                self.writer.add_document(document)?;
            }
        }
        self.writer.commit()?;
        Ok(())
    }

    fn all(&mut self) -> Result<State> {
        let searcher = self.index.reader()?.searcher();
        let pair = |address| {
            let document: TantivyDocument = searcher.doc(address)?;
            let key = document.get_first(self.key).and_then(|key| key.as_u64());
            let value = document.get_first(self.value);
            let value = value.as_ref().and_then(|value| value.as_bytes());
            let pair = key.zip(value.map(<[u8]>::to_vec));
            pair.ok_or_else(|| "a document without its fields".into())
        };
        let documents = searcher.search(&AllQuery, &DocSetCollector)?;
        documents.into_iter().map(pair).collect()
    }

    fn compact(&mut self) -> Result<()> {
        let segments = self.index.searchable_segment_ids()?;
        if segments.len() > 1 {
            self.writer.merge(&segments).wait()?;
        }
        self.writer.garbage_collect_files().wait()?;
        Ok(())
    }

    fn close(self) -> Result<()> {
        Ok(self.writer.wait_merging_threads()?)
    }
}

fn main() -> Result<ExitCode> {
    store::main::<Tantivy>()
}
