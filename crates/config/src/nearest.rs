//! Finds the known key that a misspelled key probably means.

/// The key in `known` with the smallest edit distance, if that is small enough.
pub fn nearest<'a>(key: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let most = (key.len() / 4).clamp(1, 4);
    // No known key is this long, and the search takes time for each letter.
    let key: String = key.to_lowercase().chars().take(128).collect();
    known
        .map(|candidate| (strsim::levenshtein(&key, &candidate.to_lowercase()), candidate))
        .filter(|(distance, _)| *distance <= most)
        .min()
        .map(|(_, candidate)| candidate)
}
