import type { Logger } from '../../base/logging.ts'
import type { HttpEnvironment } from '../../base/net/http-client.ts'
import type { Clock } from '../../base/time/clock.ts'
import { LogSink } from './log.ts'
import type { SinkOptions } from './options.ts'
import { TopicSink } from './topic.ts'
import { WebhookSink } from './webhook.ts'

export type Sink = WebhookSink | TopicSink | LogSink

/** Creates the configured event sinks. */
export function makeSinks(
  configured: { readonly [name: string]: SinkOptions },
  clock: Clock,
  logger: Logger,
  http?: HttpEnvironment,
): Sink[] {
  return Object.entries(configured).map(([name, options]) => {
    if (options.type === 'webhook') return new WebhookSink(name, options, clock, logger, http)
    if (options.type === 'topic') return new TopicSink(name, options, clock)
    return new LogSink(name, options, clock, logger)
  })
}
