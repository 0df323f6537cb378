//! Limits the nesting of settings before they are parsed.
//!
//! Invariant: text that passes cannot overflow the stack. The TOML parser limits brackets and the parts of dotted keys
//! too, but their product is still thousands of levels.

/// Most open brackets, and most dots in a key. Settings need two and one.
const DEPTH_MAX: usize = 8;

/// Checks a TOML file. Other mistakes are left to the parser.
pub(super) fn check_file(text: &str) -> Result<(), String> {
    let (mut brackets, mut dots) = (0_usize, 0);
    let mut rest = text.as_bytes();
    while let Some(byte) = rest.first() {
        let mut length = 1;
        match byte {
            b'#' => length = rest.iter().take_while(|byte| **byte != b'\n').count(),
            b'"' | b'\'' => length = string_length(rest),
            b'[' | b'{' => brackets += 1,
            b']' | b'}' => brackets = brackets.saturating_sub(1),
            b'.' => dots += 1,
            b'=' | b',' | b'\n' => dots = 0,
            _ => {}
        }
        if brackets.max(dots) > DEPTH_MAX {
            let line = text[..text.len() - rest.len()].matches('\n').count() + 1;
            return Err(format!(
                "line {line} is nested more than {DEPTH_MAX} levels deep"
            ));
        }
        rest = &rest[length..];
    }
    Ok(())
}

/// Checks an environment variable. Its parser has other rules for quotes than TOML, so all brackets count.
pub(super) fn check_variable(name: &str, value: &str) -> Result<(), String> {
    const BRACKETS_MAX: usize = 256;
    let tables = name.matches("__").count() + name.matches('.').count();
    if tables > DEPTH_MAX || value.matches(['[', '{']).count() > BRACKETS_MAX {
        return Err(format!(
            "it has more than {DEPTH_MAX} tables in its name or {BRACKETS_MAX} brackets in its value"
        ));
    }
    Ok(())
}

/// The length of the string that `text` begins with, including its quotes.
fn string_length(text: &[u8]) -> usize {
    let quote = text[0];
    let is_multi_line = text.starts_with(&[quote; 3]);
    let end = &text[..if is_multi_line { 3 } else { 1 }];
    let mut at = end.len();
    while at < text.len() {
        if text[at..].starts_with(end) {
            // The content of a multi-line string may end with quotes.
            return at + text[at..].iter().take_while(|byte| **byte == quote).count();
        }
        at += if quote == b'"' && text[at] == b'\\' {
            2
        } else {
            1
        };
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_comments_neither_count_nor_hide_nesting() {
        let many = "[{.".repeat(20);
        for line in [
            format!("# it's {many}"),
            format!(r#"a = "\"{many}#ä\\""#),
            format!(r"a = '{many}\'"),
            format!(r#"a = """"{many}"""""#),
            format!("a = '''it's {many}'''"),
            r#"a = ["", '', { b.c = 0.5 }]"#.to_owned(),
        ] {
            assert_eq!(check_file(&line), Ok(()), "{line}");
            for deep in ["b = [[[[[[[[[]]]]]]]]]", r#"b."=".d.e.f.g.h.i.j.k = 1"#] {
                let refused = check_file(&format!("{line}\n{deep}")).unwrap_err();
                assert_eq!(
                    refused, "line 2 is nested more than 8 levels deep",
                    "{line}"
                );
            }
        }
    }
}
