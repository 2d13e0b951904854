//! Sorting where an order may be missing: Rust's own sort ends the program when an order contradicts itself, and hosts can write such
//! values (`1`, `a`, not-a-number).

use std::cmp::Ordering;

/// The items in their order, equal ones as they were.
///
/// # Errors
/// The first one of `order`.
pub fn try_sort<T, E>(
    mut items: Vec<T>,
    order: &mut impl FnMut(&T, &T) -> Result<Ordering, E>,
) -> Result<Vec<T>, E> {
    if items.len() < 2 {
        return Ok(items);
    }
    let right = items.split_off(items.len() / 2);
    let mut merged = Vec::with_capacity(items.len() + right.len());
    let mut left = try_sort(items, order)?.into_iter().peekable();
    let mut right = try_sort(right, order)?.into_iter().peekable();
    while let (Some(one), Some(other)) = (left.peek(), right.peek()) {
        merged.extend(match order(one, other)? {
            Ordering::Greater => right.next(),
            _ => left.next(),
        });
    }
    merged.extend(left.chain(right));
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_that_contradict_themselves_end_nothing() {
        let items: Vec<f64> = (0..200)
            .map(|n| {
                if n % 7 == 0 {
                    f64::NAN
                } else {
                    f64::from(n * 37 % 101)
                }
            })
            .collect();
        let mut order = |a: &f64, b: &f64| Ok::<_, ()>(a.partial_cmp(b).unwrap_or(Ordering::Equal));
        assert_eq!(try_sort(items, &mut order).expect("sorted").len(), 200);
        let words = vec!["b2", "a", "b1", "a"];
        let mut order = |a: &&str, b: &&str| Ok::<_, ()>(a[..1].cmp(&b[..1]));
        assert_eq!(try_sort(words, &mut order), Ok(vec!["a", "a", "b2", "b1"]));
        assert_eq!(
            try_sort(vec![1, 2], &mut |_, _| Err("no order")),
            Err("no order")
        );
    }
}
