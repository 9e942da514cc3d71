//! What is in the way of a job, as people are told it.

/// Of a text that is told.
const TROUBLE_BYTES_MAX: usize = 200;

/// Printable, and not too long to be kept; cut between words where that is possible.
pub(crate) fn cut(text: &str) -> String {
    let text: String = text.chars().filter(|c| !c.is_control()).collect();
    if text.len() <= TROUBLE_BYTES_MAX {
        return text;
    }
    let most = "…".len();
    let end = text.floor_char_boundary(TROUBLE_BYTES_MAX - most);
    let head = &text[..end];
    let head = head.rsplit_once(' ').map_or(head, |(words, _)| words);
    format!("{head}…")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trouble_is_told_in_whole_words() {
        assert_eq!(cut("the pool is full"), "the pool is full");
        let long = format!("{} \n{}", "word ".repeat(30), "é".repeat(150));
        let told = cut(&long);
        assert!(told.len() <= TROUBLE_BYTES_MAX && told.ends_with("word …"), "{told}");
        assert!(cut(&"é".repeat(300)).len() <= TROUBLE_BYTES_MAX);
    }
}
