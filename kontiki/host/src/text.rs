//! Text for terminals: JSON, ages and tables.

use anyhow::Context as _;
use apimachinery::text::{Columns, printable};

/// Indented JSON without the control characters that JSON allows in strings.
pub fn terminal_json(value: &impl serde::Serialize) -> serde_json::Result<String> {
    let escape =
        |it: char| if it.is_control() && it != '\n' { format!("\\u{:04x}", u32::from(it)) } else { it.to_string() };
    Ok(serde_json::to_string_pretty(value)?.chars().map(escape).collect())
}

/// A number of seconds in the largest unit that says enough: 59s, 5m, 47h, 3d.
pub fn age(seconds: u64) -> String {
    match seconds {
        ..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// A table for a terminal, with the control characters of its cells escaped.
pub fn align(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    Columns::PLAIN.align(&rows).into_iter().map(|line| line + "\n").collect()
}

/// Asks the user whether to go on, and reads the answer from the standard input.
pub fn confirm(say: &mut dyn FnMut(&str)) -> anyhow::Result<bool> {
    say("Go on? [y/N]");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context("cannot read the answer")?;
    Ok(["y", "yes"].contains(&answer.trim().to_lowercase().as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_text() {
        assert_eq!(align(&[vec!["\x1b[31m\nw9".to_owned()]]), "\\u{1b}[31m\\nw9\n");
    }
}
