//! Reads a stream on a second thread, so that a layer is decompressed and hashed while its files are written.

use std::{
    io::{self, Cursor, Read},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
};

const PIECE: usize = 256 << 10;
/// So many pieces wait at most.
const PIECES: usize = 4;

/// Gives the stream that `produce` passes to its [`Feed`] to `consume`, which ends early if `produce` fails. An error of `produce`
/// comes first, since it is the cause of what `consume` then finds wrong.
pub(super) fn run<T>(
    produce: impl FnOnce(&Feed) -> io::Result<()> + Send,
    consume: impl FnOnce(Ahead) -> io::Result<T>,
) -> io::Result<T> {
    let (sender, pieces) = sync_channel(PIECES);
    thread::scope(|scope| {
        let producer = thread::Builder::new().name("decompress".to_owned());
        let producer = producer.spawn_scoped(scope, move || produce(&Feed(sender)))?;
        let consumed = consume(Ahead { pieces, piece: Cursor::default() });
        match producer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Err(error) if consumed.is_ok() || error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => consumed,
        }
    })
}

/// The producer's end.
pub(super) struct Feed(SyncSender<Vec<u8>>);

impl Feed {
    /// Passes all of `stream` on. Fails if the consumer has given up.
    pub(super) fn all_of(&self, mut stream: impl Read) -> io::Result<()> {
        loop {
            let mut piece = Vec::with_capacity(PIECE);
            if stream.by_ref().take(PIECE as u64).read_to_end(&mut piece)? == 0 {
                return Ok(());
            }
            self.0.send(piece).map_err(|_| io::ErrorKind::BrokenPipe)?;
        }
    }
}

/// The consumer's end.
pub(super) struct Ahead {
    pieces: Receiver<Vec<u8>>,
    piece: Cursor<Vec<u8>>,
}

impl Read for Ahead {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.piece.position() == self.piece.get_ref().len() as u64 {
            self.piece = Cursor::new(self.pieces.recv().unwrap_or_default());
        }
        self.piece.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_end(mut stream: Ahead) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).map(|_| bytes)
    }

    #[test]
    fn the_stream_arrives_whole() {
        let bytes = Vec::from_iter((0..=250).cycle().take(PIECE * (PIECES + 3) + 7));
        assert!(run(|feed| feed.all_of(bytes.as_slice()), to_end).unwrap() == bytes);
    }

    #[test]
    fn a_failure_of_either_side_ends_both_and_is_reported() {
        let damaged = |feed: &Feed| feed.all_of(&b"start"[..]).and(Err(io::Error::other("damaged")));
        assert_eq!(run(damaged, to_end).unwrap_err().to_string(), "damaged");
        let cut_short = |stream| to_end(stream).and(Err::<(), _>(io::Error::other("cut short")));
        assert_eq!(run(damaged, cut_short).unwrap_err().to_string(), "damaged");
        let refused = run(|feed| feed.all_of(io::repeat(0)), |_| Err::<(), _>(io::Error::other("refused")));
        assert_eq!(refused.unwrap_err().to_string(), "refused");
    }
}
