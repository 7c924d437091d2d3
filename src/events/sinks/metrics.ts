import type { MetricSink } from '../../base/metrics.ts'

/** Counts the delivered and the lost events of one event sink (a webhook, a topic or the log). */
export class SinkCounts {
  taken = 0
  lost = 0

  collect(sink: MetricSink, name: string): void {
    const help = 'Broker events delivered or lost, by event sink.'
    sink.counter('flockmq_event_sink_events_total', help, this.taken, { sink: name, result: 'taken' })
    sink.counter('flockmq_event_sink_events_total', help, this.lost, { sink: name, result: 'lost' })
  }
}
