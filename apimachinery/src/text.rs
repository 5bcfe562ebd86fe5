//! Shortens text for messages.

/// The start of a text that is too long to be shown, cut at a character.
pub fn clip(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}
