// A time-series chart. Its legend shows the current values, or those under the pointer.
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { bytes, latency, NONE, number, throughput, time } from "../format";
import { useStore } from "../state/store";
import { theme } from "../state/theme";

const POWERS_OF_TWO = Array.from({ length: 60 }, (_, power) => 2 ** power);

interface Unit {
  format: (value: number) => string;
  /** The top of the axis while there is no load. */
  leastMax: number;
  tickSteps?: number[];
}

const UNITS = {
  iops: { format: number, leastMax: 10 },
  latency: { format: latency, leastMax: 1 },
  bytes: { format: bytes, leastMax: 1024, tickSteps: POWERS_OF_TWO },
  throughput: { format: throughput, leastMax: 1024, tickSteps: POWERS_OF_TWO },
} satisfies Record<string, Unit>;

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: "short", hourCycle: "h23" });
const calendar = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 240, 360, 720, 1440, 2880, 5760].map((minutes) => minutes * 60);

function timeLabel(unixSeconds: number): string {
  const date = new Date(unixSeconds * 1000);
  return (date.getHours() === 0 && date.getMinutes() === 0 ? calendar : clock).format(date);
}

/** Returns the indexes of samples without neighbours, which a line alone would not show. */
function isolatedSamples(plot: uPlot, series: number): number[] {
  const values = Array.from(plot.data[series] ?? [], (value) => typeof value === "number");
  return values.flatMap((present, index) => (present && !values[index - 1] && !values[index + 1] ? [index] : []));
}

function options(element: HTMLElement, unit: Unit, seriesCount: number): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string) => style.getPropertyValue(`--${name}`).trim();
  const axis = { stroke: colour("muted"), font: `11px ${style.fontFamily}`, ticks: { show: false } };
  const series = Array.from({ length: seriesCount }, (_, index): uPlot.Series => {
    const stroke = colour(`series-${index}`);
    return { stroke, fill: `${stroke}1a`, width: 1.5, points: { show: false, fill: stroke, filter: isolatedSamples } };
  });
  return {
    width: element.clientWidth,
    height: element.clientHeight,
    padding: [8, 16, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: { y: { range: (_plot, _min, max) => [0, Math.max(max * 1.1, unit.leastMax)] } },
    series: [{}, ...series],
    axes: [
      {
        ...axis,
        size: 26,
        gap: 9,
        incrs: TIME_STEPS,
        grid: { show: false },
        values: (_plot, ticks) => ticks.map(timeLabel),
      },
      {
        ...axis,
        size: 62,
        space: 26,
        ...(unit.tickSteps && { incrs: unit.tickSteps }),
        grid: { stroke: colour("line"), width: 1 },
        values: (_plot, ticks) => ticks.map(unit.format),
      },
    ],
  };
}

interface ChartProps {
  title: string;
  unit: keyof typeof UNITS;
  times: number[];
  series: { label: string; values: (number | null)[]; now: number | null }[];
}

export function Chart({ title, unit, times, series }: ChartProps) {
  const container = useRef<HTMLDivElement>(null);
  const [plot, setPlot] = useState<uPlot>();
  const [pointed, setPointed] = useState<number | null>(null);
  // A canvas does not follow the style sheet, so a new theme needs a new plot.
  const currentTheme = useStore(theme);

  useEffect(() => {
    const element = container.current;
    if (!element) return;
    const hooks = { setCursor: [({ cursor }: uPlot) => setPointed(cursor.idx ?? null)] };
    const created = new uPlot({ ...options(element, UNITS[unit], series.length), hooks }, undefined, element);
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: element.clientHeight }),
    );
    observer.observe(element);
    setPlot(created);
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [unit, series.length, currentTheme]);

  useEffect(() => plot?.setData([times, ...series.map(({ values }) => values)]), [plot, times, series]);

  const show = (value?: number | null) => (typeof value === "number" ? UNITS[unit].format(value) : NONE);
  const samples = series.flatMap(({ values }) => values).filter((value) => value !== null);
  const summary = samples.length > 0 ? `The peak is ${show(Math.max(...samples))}.` : "There are no samples.";
  return (
    <figure class="chart" aria-label={title}>
      <figcaption>
        {title}
        {pointed !== null && <small>{time(times[pointed] ?? null)}</small>}
      </figcaption>
      <dl class="legend">
        {series.map(({ label, values, now }) => (
          <div key={label}>
            <dt>{label}</dt>
            <dd>{show(pointed === null ? now : values[pointed])}</dd>
          </div>
        ))}
      </dl>
      <div
        class="plot"
        ref={container}
        role="img"
        aria-label={`${title} over time. ${summary}`}
        data-empty={samples.length === 0}
      />
    </figure>
  );
}
