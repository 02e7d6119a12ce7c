//! Estimates of means, quantiles and proportions over many runs, with 95% confidence intervals.

use swim_protocol::internals::Rng;

/// The number of bootstrap resamples.
const RESAMPLES: usize = 1_000;
/// The fixed seed for bootstrap resampling, so that equal samples produce equal intervals.
const SEED: u64 = 0x5eed;
/// The minimum number of runs for a bootstrap confidence interval. With fewer runs, the interval
/// would be too narrow, because the runs may be similar by chance.
const MIN_BOOTSTRAP_RUNS: usize = 5;
/// The probability in each tail outside a 95% confidence interval.
const TAIL_PROBABILITY: f64 = 0.025;
/// The 97.5th percentile of the standard normal distribution.
const Z_CRITICAL: f64 = 1.959_964;
/// The 97.5th percentile of Student's t-distribution, for 1 to 30 degrees of freedom.
const T_CRITICAL: [f64; 30] = [
    12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228, 2.201, 2.179, 2.160,
    2.145, 2.131, 2.120, 2.110, 2.101, 2.093, 2.086, 2.080, 2.074, 2.069, 2.064, 2.060, 2.056,
    2.052, 2.048, 2.045, 2.042,
];

/// A point estimate and its 95% confidence interval. A bound is infinite if the sample is too
/// small to determine it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Estimate {
    /// The point estimate.
    pub value: f64,
    /// The lower bound of the confidence interval.
    pub low: f64,
    /// The upper bound of the confidence interval.
    pub high: f64,
}

/// Estimates the mean of non-negative counts or rates, with a Student's t confidence interval. If
/// all n samples are zero, the upper bound is 3/n (the rule of three).
pub fn mean(samples: &[f64]) -> Estimate {
    let runs = samples.len() as f64;
    if samples.is_empty() {
        return Estimate { value: f64::NAN, low: 0.0, high: f64::INFINITY };
    }
    let value = samples.iter().sum::<f64>() / runs;
    if value == 0.0 {
        return Estimate { value, low: 0.0, high: 3.0 / runs };
    }
    let Some(freedom) = samples.len().checked_sub(2) else {
        return Estimate { value, low: 0.0, high: f64::INFINITY };
    };
    let squares: f64 = samples.iter().map(|sample| (sample - value).powi(2)).sum();
    let error = (squares / (runs - 1.0) / runs).sqrt();
    let margin = T_CRITICAL.get(freedom).copied().unwrap_or(Z_CRITICAL) * error;
    Estimate { value, low: (value - margin).max(0.0), high: value + margin }
}

/// Estimates the `q`-quantile of the times in `runs`. An infinite time stands for an event that
/// never happened.
///
/// If each run contributes at most one sample, the confidence interval is computed from order
/// statistics. Otherwise, whole runs are bootstrapped, because the times within a run are
/// correlated.
pub fn quantile(runs: &[Vec<f64>], q: f64) -> Estimate {
    let mut pooled: Vec<f64> = runs.iter().flatten().copied().collect();
    pooled.sort_unstable_by(f64::total_cmp);
    let value = quantile_of_sorted(&pooled, q);
    if runs.iter().any(|run| run.len() > 1) {
        if runs.len() < MIN_BOOTSTRAP_RUNS {
            return Estimate { value, low: 0.0, high: f64::INFINITY };
        }
        let (low, high) = bootstrap_interval(runs, |resampled| {
            let mut pooled: Vec<f64> =
                resampled.iter().flat_map(|run| run.iter().copied()).collect();
            pooled.sort_unstable_by(f64::total_cmp);
            quantile_of_sorted(&pooled, q)
        });
        return Estimate { value, low, high };
    }
    let (low, high) = order_statistic_interval(&pooled, q);
    Estimate { value, low, high }
}

/// Estimates a proportion from each run's `(hits, total)`.
///
/// If `total` is at most 1 in every run, the confidence interval is the Wilson score interval.
/// Otherwise, whole runs are bootstrapped, because the cases within a run are correlated. If all or
/// none of the cases are hits, bootstrapping is uninformative and the rule of three is used
/// instead.
pub fn proportion(runs: &[(u64, u64)]) -> Estimate {
    let pooled = |runs: &[&(u64, u64)]| {
        let sum = |pick: fn(&(u64, u64)) -> u64| runs.iter().map(|run| pick(run)).sum::<u64>();
        (sum(|run| run.0) as f64, sum(|run| run.1) as f64)
    };
    let (hits, total) = pooled(&runs.iter().collect::<Vec<_>>());
    let value = hits / total;
    if runs.iter().all(|run| run.1 <= 1) {
        let (low, high) = wilson_interval(hits, total);
        return Estimate { value, low, high };
    }
    let independent = runs.len() as f64;
    match value {
        0.0 => Estimate { value, low: 0.0, high: (3.0 / independent).min(1.0) },
        1.0 => Estimate { value, low: (1.0 - 3.0 / independent).max(0.0), high: 1.0 },
        _ if runs.len() < MIN_BOOTSTRAP_RUNS => Estimate { value, low: 0.0, high: 1.0 },
        _ => {
            let (low, high) = bootstrap_interval(runs, |resampled| {
                let (hits, total) = pooled(resampled);
                hits / total
            });
            Estimate { value, low, high }
        }
    }
}

fn quantile_of_sorted(sorted: &[f64], q: f64) -> f64 {
    let rank = (q * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied().unwrap_or(f64::NAN)
}

/// Returns the narrowest pair of order statistics that encloses the `q`-quantile with 95%
/// probability. The probability follows from the binomial distribution of the number of independent
/// samples below the quantile.
fn order_statistic_interval(sorted: &[f64], q: f64) -> (f64, f64) {
    let (mut low, mut high) = (0.0, f64::INFINITY);
    let mut below = 0.0;
    for (rank, &sample) in sorted.iter().enumerate() {
        below += binomial_pmf(sorted.len(), rank, q);
        if below <= TAIL_PROBABILITY {
            low = sample;
        }
        if below >= 1.0 - TAIL_PROBABILITY {
            high = sample;
            break;
        }
    }
    (low, high)
}

/// Returns the probability of exactly `hits` successes in `n` trials with success probability `q`.
fn binomial_pmf(n: usize, hits: usize, q: f64) -> f64 {
    let choices: f64 = (1..=hits).map(|k| ((n - hits + k) as f64 / k as f64).ln()).sum();
    (choices + hits as f64 * q.ln() + (n - hits) as f64 * (1.0 - q).ln()).exp()
}

fn wilson_interval(hits: f64, total: f64) -> (f64, f64) {
    if total == 0.0 {
        return (0.0, 1.0);
    }
    let proportion = hits / total;
    let center = proportion + Z_CRITICAL * Z_CRITICAL / (2.0 * total);
    let margin = Z_CRITICAL
        * (proportion * (1.0 - proportion) / total
            + Z_CRITICAL * Z_CRITICAL / (4.0 * total * total))
            .sqrt();
    let scale = 1.0 + Z_CRITICAL * Z_CRITICAL / total;
    (((center - margin) / scale).max(0.0), ((center + margin) / scale).min(1.0))
}

/// Returns the 95% percentile bootstrap interval of `statistic`, resampling `runs` with
/// replacement.
fn bootstrap_interval<R>(runs: &[R], statistic: impl Fn(&[&R]) -> f64) -> (f64, f64) {
    let mut rng = Rng::new(SEED);
    let mut resampled = Vec::with_capacity(runs.len());
    let mut statistics = Vec::with_capacity(RESAMPLES);
    for _ in 0..RESAMPLES {
        resampled.clear();
        resampled.extend((0..runs.len()).map(|_| &runs[rng.below(runs.len())]));
        statistics.push(statistic(&resampled));
    }
    statistics.sort_unstable_by(f64::total_cmp);
    (
        quantile_of_sorted(&statistics, TAIL_PROBABILITY),
        quantile_of_sorted(&statistics, 1.0 - TAIL_PROBABILITY),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one_sample_per_run(samples: impl Iterator<Item = f64>) -> Vec<Vec<f64>> {
        samples.map(|sample| vec![sample]).collect()
    }

    #[test]
    fn a_mean_has_students_interval_and_zero_the_rule_of_three() {
        let estimate = mean(&[1.0, 2.0, 3.0, 4.0, 5.0]);
        assert_eq!(estimate.value, 3.0);
        // 2.776 * sqrt(2.5 / 5)
        assert!((estimate.high - 3.0 - 1.963).abs() < 0.001, "{estimate:?}");
        let none = mean(&[0.0; 60]);
        assert_eq!((none.value, none.low, none.high), (0.0, 0.0, 0.05));
        assert_eq!(mean(&[7.0]).high, f64::INFINITY);
    }

    #[test]
    fn order_statistics_match_published_tables() {
        // According to sign test tables, the 6th and 15th of 20 samples enclose the median.
        let runs = one_sample_per_run((1..=20).map(f64::from));
        let median = quantile(&runs, 0.5);
        assert_eq!((median.value, median.low, median.high), (10.0, 6.0, 15.0));
        // 20 samples cannot bound the 99th percentile from above.
        let last = quantile(&runs, 0.99);
        assert_eq!((last.value, last.high), (20.0, f64::INFINITY));
        // 400 samples can bound it: 1 - 0.99^400 = 0.98.
        assert_eq!(quantile(&one_sample_per_run((1..=400).map(f64::from)), 0.99).high, 400.0);
    }

    #[test]
    fn an_event_that_never_happened_sorts_after_all_others() {
        let runs = one_sample_per_run([1.0, 2.0, f64::INFINITY, f64::INFINITY].into_iter());
        assert_eq!(quantile(&runs, 0.5).value, 2.0);
        assert_eq!(quantile(&runs, 0.75).value, f64::INFINITY);
    }

    #[test]
    fn times_of_one_run_count_as_one_observation() {
        let within = |run: u32| f64::from(run);
        let alone: Vec<_> = (0..30).map(|run| vec![within(run)]).collect();
        let tenfold: Vec<_> = (0..30).map(|run| vec![within(run); 10]).collect();
        let (alone, tenfold) = (quantile(&alone, 0.5), quantile(&tenfold, 0.5));
        let width = |estimate: Estimate| estimate.high - estimate.low;
        assert!(width(tenfold) > 0.7 * width(alone), "{alone:?} {tenfold:?}");
    }

    #[test]
    fn a_proportion_has_a_wilson_interval() {
        let estimate =
            proportion(&[(1, 1), (0, 1), (0, 1), (0, 1), (0, 1), (0, 1), (0, 1), (0, 1)]);
        assert_eq!(estimate.value, 0.125);
        assert!((estimate.low - 0.0224).abs() < 0.001, "{estimate:?}");
        assert!((estimate.high - 0.4709).abs() < 0.001, "{estimate:?}");
        let none = proportion(&[(0, 10); 30]);
        assert_eq!((none.value, none.high), (0.0, 0.1));
        let few = proportion(&[(1, 10); 4]);
        assert_eq!((few.value, few.low, few.high), (0.1, 0.0, 1.0));
    }

    #[test]
    fn a_quantile_interval_has_95_percent_coverage() {
        let mut rng = Rng::new(1);
        let mut draw = || f64::from(rng.next_u32()) / f64::from(u32::MAX);
        let held = (0..1_000).filter(|_| {
            let estimate = quantile(&one_sample_per_run((0..60).map(|_| draw())), 0.5);
            estimate.low <= 0.5 && 0.5 <= estimate.high
        });
        let held = held.count();
        assert!((930..=990).contains(&held), "{held} of 1000");
    }
}
