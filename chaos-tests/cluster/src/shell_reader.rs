//! Serves a [`Reader`] to bash, which can open a TCP connection without starting a program.
//!
//! A request is the token and then kubectl's arguments. A NUL byte ends each of them, and the byte 4 ends the request.
//! The response is one line, `ok`, `failed` or `unsupported`. The output follows `ok`.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use testing::kubectl::{Query, Reader, Unanswered};

use crate::cluster::TIMEOUT;

const END_OF_REQUEST: u8 = 4;
const REQUEST_BYTES_MAX: u64 = 1 << 16;

/// A server on the loopback address, which answers until this is dropped.
pub struct ShellReader {
    address: SocketAddr,
    shared: Arc<Shared>,
}

struct Shared {
    reader: Reader,
    /// Other users of the machine can reach the port, and must not read the cluster through it.
    token: String,
}

impl ShellReader {
    /// Starts to serve, in the network namespace of the calling thread.
    ///
    /// # Errors
    /// When it cannot listen.
    pub fn start(reader: Reader) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let token = fs::read_to_string("/proc/sys/kernel/random/uuid")?.trim().to_owned();
        let server = Self { address: listener.local_addr()?, shared: Arc::new(Shared { reader, token }) };
        let weak = Arc::downgrade(&server.shared);
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let Some(shared) = weak.upgrade() else { return };
                // A script that gets no response runs kubectl.
                thread::spawn(move || drop(shared.respond(&stream)));
            }
        });
        Ok(server)
    }

    /// `READER_PORT` and `READER_TOKEN`, for the environment of a script.
    pub fn variables(&self) -> [(&'static str, String); 2] {
        [("READER_PORT", self.address.port().to_string()), ("READER_TOKEN", self.shared.token.clone())]
    }
}

impl Shared {
    fn respond(&self, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut request = Vec::new();
        BufReader::new(stream.take(REQUEST_BYTES_MAX)).read_until(END_OF_REQUEST, &mut request)?;
        let request = request.strip_suffix(&[0, END_OF_REQUEST]).ok_or(io::ErrorKind::InvalidData)?;
        let request = String::from_utf8_lossy(request);
        let mut words = request.split('\0');
        if words.next() != Some(self.token.as_str()) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        let response = match Query::parse(words).map(|query| self.reader.answer(&query, TIMEOUT)) {
            Some(Ok(output)) => format!("ok\n{output}"),
            None | Some(Err(Unanswered::Unsupported)) => "unsupported\n".to_owned(),
            Some(Err(_)) => "failed\n".to_owned(),
        };
        stream.write_all(response.as_bytes())
    }
}
