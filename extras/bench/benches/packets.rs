//! Measures the cost of handling one packet or timer in clusters of 100 to 100,000 members. This
//! crate and foca do the same work in the same run.
//!
//! ```text
//! cargo bench --bench packets                 full run: a few minutes
//! cargo bench --bench packets -- --quick      fewer rounds, up to 10,000 members
//! ```
//!
//! Both libraries run without encryption, with LAN timings and IPv4 addresses. Each uses its native
//! member identity: 56-bit IDs in this crate, and bare addresses in foca. The libraries are
//! measured in alternating rounds, so that load on the machine affects them equally.

mod peers;

use peers::workload::{BenchmarkCase, LibraryBenchmark, Samples};

const SIZES: [usize; 4] = [100, 1_000, 10_000, 100_000];
const QUICK_SIZE_COUNT: usize = 3;
const ROUNDS: usize = 15;
const QUICK_ROUNDS: usize = 5;

const HEADER: &str =
    "one call                        members |  swim ns    foca ns |  foca x | allocs   foca";

fn main() {
    let quick = std::env::args().any(|argument| argument == "--quick");
    let (sizes, rounds) =
        if quick { (&SIZES[..QUICK_SIZE_COUNT], QUICK_ROUNDS) } else { (&SIZES[..], ROUNDS) };
    println!("{HEADER}");
    for &members in sizes {
        let mut workloads: Vec<_> = peers::create_library_nodes(members)
            .into_iter()
            .map(|peer| LibraryBenchmark::new(peer, members))
            .collect();
        for case in BenchmarkCase::ALL {
            print_row(case, members, &measure_case(case, &mut workloads, rounds));
        }
    }
    println!(
        "\nTimes are medians per call; x: cost relative to swim; allocs: mean allocations per \
         call.\nAbsolute times come from a shared machine, so only the ratios are meaningful."
    );
}

/// Runs one benchmark case on every library, and returns each library's samples, or `None` for a
/// library that skips the case.
fn measure_case(
    case: BenchmarkCase,
    workloads: &mut [LibraryBenchmark],
    rounds: usize,
) -> Vec<Option<Samples>> {
    let mut samples: Vec<_> =
        workloads.iter_mut().map(|workload| workload.warm_up_case(case)).collect();
    for _ in 0..rounds {
        for (workload, samples) in workloads.iter_mut().zip(&mut samples) {
            if let Some(samples) = samples {
                workload.run_round(case, samples);
            }
        }
    }
    samples
}

fn print_row(case: BenchmarkCase, members: usize, samples: &[Option<Samples>]) {
    let [Some(swim), foca] = samples else { panic!("swim runs every case") };
    let nanos = swim.median_nanos();
    let times = |peer: &Option<Samples>| format_cell(peer, |peer| peer.median_nanos() / nanos, 1);
    let median = |peer: &Option<Samples>| format_cell(peer, Samples::median_nanos, 0);
    let allocations = |peer: &Option<Samples>| format_cell(peer, Samples::allocations_per_call, 1);
    println!(
        "{:<31} {members:>7} | {nanos:>8.0} {:>10} | {:>7} | {:>6} {:>6}",
        case.name(),
        median(foca),
        times(foca),
        swim.allocations,
        allocations(foca),
    );
    assert_eq!(swim.allocations, 0, "swim allocated");
}

/// Formats a table cell, or a dash if the library skipped the case.
fn format_cell(
    peer: &Option<Samples>,
    number: impl Fn(&Samples) -> f64,
    decimals: usize,
) -> String {
    peer.as_ref().map_or("-".to_owned(), |peer| format!("{:.decimals$}", number(peer)))
}
