//! A client that makes one request on each connection.

use std::io::{Read, Write};
use std::net::TcpStream;

use afterimage_service::{ClientResult, Node};

pub const PORT: u16 = 8000;

/// With the server's host and port.
pub struct Http(pub String);

impl Http {
    pub fn of(node: Node) -> Self {
        Http(format!("{}:{PORT}", node.host()))
    }

    /// `request`: the method and the path. `None` stands for "no content" and "not found".
    pub fn call(&self, request: &str, body: &str) -> ClientResult<Option<String>> {
        let mut stream = TcpStream::connect(&self.0)?;
        let length = body.len();
        let headers = format!("host: node\r\nconnection: close\r\ncontent-length: {length}");
        stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        let (head, body) = reply.split_once("\r\n\r\n").ok_or("no whole header")?;
        let length = (head.lines()).find_map(|line| line.strip_prefix("content-length: "));
        match head.split(' ').nth(1) {
            Some("204" | "404") => Ok(None),
            // A reply that a kill has cut short is no wrong value.
            Some("200") if length == Some(&body.len().to_string()) => Ok(Some(body.to_owned())),
            _ => Err(reply.into()),
        }
    }
}
