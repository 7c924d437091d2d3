import type { MetricSink } from '../../base/metrics.ts'

/** Counts the delivered and the lost events of one sink. */
export class SinkCounts {
  taken = 0
  lost = 0

  collect(sink: MetricSink, name: string): void {
    const help = 'Events delivered or lost, by sink.'
    sink.counter('flockmq_event_sink_events_total', help, this.taken, { sink: name, result: 'taken' })
    sink.counter('flockmq_event_sink_events_total', help, this.lost, { sink: name, result: 'lost' })
  }
}
