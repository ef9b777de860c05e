//! W15: what a firing, a grant and a renewal cost beside more and more that rests, as figures and as a picture.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

use crate::bench::crowds::{every_second, hold, renew};
use crate::bench::drain::drain;
use crate::bench::load::{post, submit_batches};
use crate::bench::resting::rule;
use crate::bench::workloads::{BATCHED, Meter, delete_schedules, put_schedules};
use crate::cluster::Cluster;
use crate::wait;

const LONG: Duration = Duration::from_secs(1_800);
const SAMPLE: usize = 10_000;
const TURNS: usize = 3;
/// Field, words and colour.
const SERIES: [(&str, &str, &str); 3] = [
    ("fire_us", "fire, grant, complete", "#b45309"),
    ("grant_us", "grant, complete", "#1d4ed8"),
    ("renew_us", "renew", "#047857"),
];

/// The costs beside 100 to a million (by `scale`) resting schedules and as many finished executions. The sizes take turns, and each
/// figure is a median: a machine that changes its speed must not look like growth. Compaction comes in rare lumps, which a median hides
/// or makes the rule: it is left out, and has a mean of its own.
///
/// # Errors
/// The first failed call.
pub async fn beside(
    nodes: usize,
    settings: &str,
    scale: usize,
) -> Result<Vec<(String, Value)>, String> {
    let mut clusters = Vec::new();
    for size in [100, 1_000, 10_000, 100_000, 1_000_000].map(|size| size / scale) {
        let cluster = Cluster::start(nodes, settings).await?;
        fill(&cluster, size).await?;
        clusters.push((cluster, size));
    }
    let mut samples = vec![Vec::new(); clusters.len()];
    for _ in 0..TURNS {
        for ((cluster, _), of_one) in clusters.iter().zip(&mut samples) {
            of_one.push(sample(cluster).await?);
        }
    }
    let line = |((_, size), mut of_one): (&(Cluster, usize), Vec<[Cost; 3]>)| {
        let mut figures = json!({"size": size});
        for (i, (field, ..)) in SERIES.into_iter().enumerate() {
            of_one.sort_by(|a, b| a[i].own.total_cmp(&b[i].own));
            figures[field] = json!(of_one[TURNS / 2][i].own.round());
            let all: f64 = of_one.iter().map(|costs| costs[i].compaction).sum();
            figures["compaction"][field] = json!((all / TURNS as f64).round());
        }
        (
            format!("W15 beside {size} resting and {size} finished"),
            figures,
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

/// Microseconds an item.
#[derive(Clone, Copy)]
struct Cost {
    own: f64,
    compaction: f64,
}

/// In the order of [`SERIES`].
async fn sample(cluster: &Cluster) -> Result<[Cost; 3], String> {
    let api = cluster.api()?;
    let cost = |figures: Value| {
        let of = |name: &str| figures[name].as_f64().unwrap_or(0.0);
        let compaction = of("compaction_us_per_item");
        let own = of("server_cpu_us_per_item") - compaction;
        Cost { own, compaction }
    };

    submit_batches(&api, "held", 100, |_| None).await?;
    let held = hold(&api, "held", 0, 100).await?;
    let meter = Meter::start(cluster);
    for _ in 0..SAMPLE / 20 {
        renew(&api, &held).await?;
    }
    let renew_us = cost(meter.figures(SAMPLE * 5));
    post(&api, "/v1/leases:complete", &held).await?;

    submit_batches(&api, "sample", SAMPLE, |_| None).await?;
    let meter = Meter::start(cluster);
    drain(&api, "sample", SAMPLE, BATCHED, LONG).await?;
    let grant_us = cost(meter.figures(SAMPLE));

    let fire_us = cost(every_second(cluster, 1_000, SAMPLE / 1_000).await?.1);
    delete_schedules(&api, "w12", 1_000).await?;
    Ok([fire_us, grant_us, renew_us])
}

/// SVG of the figures of five sizes, a decade apart.
#[must_use]
pub fn plot(points: &[Value]) -> String {
    let cost = |point: &Value, field: &str| point[field].as_f64().unwrap_or(0.0);
    let costs = points
        .iter()
        .flat_map(|point| SERIES.map(|(field, ..)| cost(point, field)));
    let top = costs.fold(1.0, f64::max);
    let (x, y) = (|i: usize| 50 + i * 110, |us: f64| 260.0 - us / top * 190.0);
    let mut svg = String::from(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 680 320' font-family='sans-serif' font-size='13' text-anchor='middle'>\n\
         <rect width='680' height='320' fill='white'/><path d='M30 260H510' stroke='gray'/>\n\
         <text x='270' y='24' font-weight='bold'>Server CPU per execution without compaction, µs</text>\n\
         <text x='270' y='305'>resting schedules, and as many finished executions</text>\n",
    );
    for (i, point) in points.iter().enumerate() {
        svg += &format!("<text x='{}' y='280'>{}</text>\n", x(i), point["size"]);
    }
    for (field, words, colour) in SERIES {
        let (mut line, mut last) = (String::new(), 0.0);
        for (i, us) in points.iter().map(|point| cost(point, field)).enumerate() {
            last = y(us);
            line += &format!("{},{last:.0} ", x(i));
            svg += &format!(
                "<text x='{}' y='{last:.0}' dy='-8' fill='{colour}'>{us:.0}</text>\n",
                x(i)
            );
        }
        svg += &format!(
            "<polyline points='{line}' fill='none' stroke='{colour}' stroke-width='2'/>\n\
             <text x='515' y='{last:.0}' text-anchor='start' fill='{colour}'>{words}</text>\n"
        );
    }
    svg + "</svg>\n"
}
