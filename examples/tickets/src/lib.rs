use tokio::{io::AsyncWriteExt, net::TcpListener};

pub async fn serve(address: &str, path: &str) -> Result<(), Box<dyn std::error::Error>> {
    let db = rusqlite::Connection::open(path)?;
    db.execute_batch("pragma synchronous = full")?;
    db.execute_batch("create table if not exists tickets (id integer primary key)")?;
    let listener = TcpListener::bind(address).await?;
    loop {
        let (mut client, _) = listener.accept().await?;
        db.execute("insert into tickets default values", [])?;
        client.write_i64(db.last_insert_rowid()).await?;
        client.flush().await?;
    }
}
