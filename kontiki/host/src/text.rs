//! Text for terminals: escaping, JSON, ages and tables.

/// Text with its control characters escaped, so that it can neither steer a terminal nor begin a line.
pub fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_default().to_string() } else { it.to_string() }).collect()
}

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

/// Columns padded to their widest cell.
pub fn align(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.len())).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for row in &rows {
        let padded: Vec<String> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        text.push_str(padded.join("   ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_text() {
        assert_eq!(align(&[vec!["\x1b[31m\nw9".to_owned()]]), "\\u{1b}[31m\\nw9\n");
    }

    #[test]
    fn columns_line_up_and_lines_end_without_blanks() {
        let rows = [vec!["A".to_owned(), "LONG".to_owned()], vec!["bb".to_owned(), "x".to_owned()]];
        assert_eq!(align(&rows), "A    LONG\nbb   x\n");
    }
}
