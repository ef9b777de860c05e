//! Implements benchmark W15, which measures and plots the CPU cost of firing, granting and renewing as the stored data
//! grows.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use plotters::prelude::*;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::bench::drain::drain;
use crate::bench::high_concurrency::{every_second, hold, renew};
use crate::bench::idle_schedules::rule;
use crate::bench::load::{post, submit_batches};
use crate::bench::workloads::{BATCHED, UsageMeter, delete_schedules, put_schedules};
use crate::cluster::Cluster;
use crate::wait;

const LONG: Duration = Duration::from_secs(1_800);
const SAMPLE: usize = 10_000;
const TURNS: usize = 3;
/// The JSON field, legend label and colour of each chart series.
const SERIES: [(&str, &str, RGBColor); 3] = [
    (
        "fire_us",
        "fire, grant, complete",
        RGBColor(0xb4, 0x53, 0x09),
    ),
    ("grant_us", "grant, complete", RGBColor(0x1d, 0x4e, 0xd8)),
    ("renew_us", "renew", RGBColor(0x04, 0x78, 0x57)),
];

/// Measures CPU costs with 100 to a million idle schedules (divided by `scale`), and as many finished executions.
///
/// The sizes are sampled in turn and each result is a median, so that changes in the machine's speed do not look like
/// growth. Compaction happens in rare bursts that would distort a median, so it is reported separately as a mean.
///
/// # Errors
/// Fails if a request fails.
pub async fn costs_by_size(
    nodes: usize,
    settings: &str,
    scale: usize,
) -> Result<Vec<(String, Value)>, String> {
    let mut clusters = Vec::new();
    for size in [100, 1_000, 10_000, 100_000, 1_000_000].map(|size| size / scale) {
        let cluster = Cluster::start_exact(nodes, settings).await?;
        fill(&cluster, size).await?;
        clusters.push((cluster, size));
    }
    let mut samples = vec![Vec::new(); clusters.len()];
    for _ in 0..TURNS {
        for ((cluster, _), of_one) in clusters.iter().zip(&mut samples) {
            of_one.push(sample(cluster).await?);
        }
    }
    let line = |((_, size), mut of_one): (&(Cluster, usize), Vec<[CpuCost; 3]>)| {
        let mut metrics = json!({"size": size});
        for (i, (field, ..)) in SERIES.into_iter().enumerate() {
            of_one.sort_by(|a, b| a[i].own.total_cmp(&b[i].own));
            metrics[field] = json!(of_one[TURNS / 2][i].own.round());
            let all: f64 = of_one.iter().map(|costs| costs[i].compaction).sum();
            metrics["compaction"][field] = json!((all / TURNS as f64).round());
        }
        (
            format!("W15 beside {size} resting and {size} finished"),
            metrics,
        )
    };
    Ok(clusters.iter().zip(samples).map(line).collect())
}

async fn fill(cluster: &Cluster, size: usize) -> Result<(), String> {
    let api = cluster.api()?;
    put_schedules(&api, "resting", size, rule).await?;
    submit_batches(&api, "finished", size, |_| None).await?;
    drain(&api, "finished", size, BATCHED, LONG).await?;
    wait::until(
        "the end of the compactions that loading caused",
        LONG,
        || async {
            let before = cluster.usage().cpu_ms;
            sleep(Duration::from_secs(1)).await;
            (cluster.usage().cpu_ms - before < 100).then_some(())
        },
    )
    .await
    .map(drop)
}

/// CPU time per item, in microseconds.
#[derive(Clone, Copy)]
struct CpuCost {
    own: f64,
    compaction: f64,
}

/// Measures the CPU cost of firing, granting and renewing once each, in the order of [`SERIES`].
async fn sample(cluster: &Cluster) -> Result<[CpuCost; 3], String> {
    let api = cluster.api()?;
    let cost = |metrics: Value| {
        let of = |name: &str| metrics[name].as_f64().unwrap_or(0.0);
        let compaction = of("compaction_us_per_item");
        let own = of("server_cpu_us_per_item") - compaction;
        CpuCost { own, compaction }
    };

    submit_batches(&api, "held", 100, |_| None).await?;
    let held = hold(&api, "held", 0, 100).await?;
    let meter = UsageMeter::start(cluster);
    for _ in 0..SAMPLE / 20 {
        renew(&api, &held).await?;
    }
    let renew_us = cost(meter.metrics(SAMPLE * 5));
    post(&api, "/v1/leases:complete", &held).await?;

    submit_batches(&api, "sample", SAMPLE, |_| None).await?;
    let meter = UsageMeter::start(cluster);
    drain(&api, "sample", SAMPLE, BATCHED, LONG).await?;
    let grant_us = cost(meter.metrics(SAMPLE));

    let fire_us = cost(every_second(cluster, 1_000, SAMPLE / 1_000).await?.1);
    delete_schedules(&api, "w12", 1_000).await?;
    Ok([fire_us, grant_us, renew_us])
}

/// Writes an SVG chart of the costs at each size.
///
/// # Errors
/// When the file cannot be written.
pub fn plot(points: &[Value], file: &Path) -> Result<(), Box<dyn Error>> {
    let costs = |field: &'static str| {
        points
            .iter()
            .map(move |point| point[field].as_f64().unwrap_or(0.0))
            .enumerate()
    };
    let all = SERIES.into_iter().flat_map(|(field, ..)| costs(field));
    let top = all.fold(1.0_f64, |top, (_, us)| top.max(us));
    let area = SVGBackend::new(file, (680, 320)).into_drawing_area();
    area.fill(&WHITE)?;
    let mut chart = ChartBuilder::on(&area)
        .caption(
            "Server CPU per execution without compaction, µs",
            ("sans-serif", 18),
        )
        .margin_right(30)
        .x_label_area_size(45)
        .y_label_area_size(45)
        .build_cartesian_2d(0..points.len().saturating_sub(1), 0.0..top * 1.5)?;
    let size = |i: &usize| points.get(*i).map(|point| point["size"].to_string());
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .x_desc("stored schedules, and as many finished executions")
        .x_label_formatter(&|i| size(i).unwrap_or_default())
        .draw()?;
    for (field, name, colour) in SERIES {
        let style = colour.stroke_width(2);
        chart
            .draw_series(LineSeries::new(costs(field), style))?
            .label(name)
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperRight)
        .draw()?;
    Ok(area.present()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chart_names_each_size_and_series() {
        let point = |size: u64| json!({"size": size, "fire_us": 90, "grant_us": 50, "renew_us": 9});
        let file = tempfile::NamedTempFile::new().unwrap();
        plot(&[1_234, 12_345, 123_456].map(point), file.path()).unwrap();
        let svg = std::fs::read_to_string(file.path()).unwrap();
        for text in [
            "1234\n",
            "12345\n",
            "123456\n",
            "fire, grant, complete",
            "renew",
        ] {
            assert!(svg.contains(text), "{text}");
        }
    }
}
