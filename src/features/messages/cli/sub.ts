import { escapeText } from '../../../base/text/escape.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { connectClient, unlessLost } from '../../../command/mqtt-connection.ts'
import { printFailure } from '../../../command/report-error.ts'
import { formatJson, formatPayload, payloadOf } from '../../../command/table.ts'
import { isValidTopicFilter } from '../../../domain/topic.ts'
import type { Publish, Subscription } from '../../../mqtt/codec/index.ts'
import { describeReasonCode, type MqttClient } from '../../../mqtt-client/client.ts'
import { parseStreamFilter, startWarning } from '../../../stream/index.ts'
import { warnOfMissingZones } from '../../stream/cli/times.ts'
import { showBytes, showProperties } from '../dto.ts'
import type { declareSub } from './declaration.ts'
import { readOverApi, type TenantEndpoint, tenantEndpointOf } from './pubsub-http.ts'

type SubFlags = FlagsOf<typeof declareSub>

/** Subscribes over MQTT or the HTTP API and prints messages until `--count`, `--timeout` or a signal ends it. */
export async function sub(flags: SubFlags): Promise<number> {
  warnOfMissingZones(flags.topic.map((filter) => /^\$stream\/[^/@]+@([^/;]+)/.exec(filter)?.[1]))
  for (const filter of flags.topic) {
    const warning = startWarning(filter, undefined, Date)
    if (warning !== null) printFailure(`warning: ${warning}`)
  }
  const subscriptions = flags.topic.map((filter) => subscriptionOf(filter, flags))
  const { count = Number.POSITIVE_INFINITY } = flags
  const place = await tenantEndpointOf(flags)
  const printed = await (place === null ? asClient(subscriptions, flags) : throughApi(place, flags))
  if (printed >= count || count === Number.POSITIVE_INFINITY) return EXIT.ok
  throw new CommandError(EXIT.failed, `Received only ${printed} of ${count} messages`)
}

/** Subscribes over MQTT. Resolves with the number of messages printed. */
async function asClient(subscriptions: Subscription[], flags: SubFlags): Promise<number> {
  const { count = Number.POSITIVE_INFINITY } = flags
  let printed = 0
  const { promise: ended, resolve: enough } = Promise.withResolvers<void>()
  const client = await connectClient(flags, (message, acknowledge) => {
    // Once --count messages are printed, do not acknowledge further ones. If the session is persistent, the broker then
    // keeps them for the next connection.
    if (printed >= count) return
    process.stdout.write(format(message, flags))
    acknowledge()
    if (++printed >= count) enough()
  })
  const cancel = onStop(flags, enough)
  try {
    await unlessLost(client, subscribe(client, subscriptions))
    await unlessLost(client, ended)
  } finally {
    cancel()
  }
  await client.end()
  return printed
}

/** Subscribes through the HTTP API and prints the messages. Resolves with their number. */
async function throughApi(place: TenantEndpoint, flags: SubFlags): Promise<number> {
  const { topic: filters, retained, count = Number.POSITIVE_INFINITY, json } = flags
  const over = new AbortController()
  const cancel = onStop(flags, () => over.abort())
  let printed = 0
  try {
    for await (const message of readOverApi(place, { filters, retained }, over.signal)) {
      process.stdout.write(json ? formatJson(message) : lineOf(message.topic, payloadOf(message), flags))
      if (++printed >= count) break
    }
  } finally {
    cancel()
    over.abort()
  }
  return printed
}

/**
 * Calls the callback `over` on SIGINT or SIGTERM, or when `--timeout` expires. Returns a function that cancels this.
 */
function onStop({ timeout }: SubFlags, over: () => void): () => void {
  const signals = ['SIGINT', 'SIGTERM'] as const
  for (const signal of signals) process.once(signal, over)
  const timer = timeout === undefined ? undefined : setTimeout(over, timeout * 1000)
  return () => {
    clearTimeout(timer)
    for (const signal of signals) process.off(signal, over)
  }
}

async function subscribe(client: MqttClient, subscriptions: Subscription[]): Promise<void> {
  const { reasonCodes: reasons, properties } = await client.requestSubscriptions(subscriptions)
  const refused = reasons.findIndex((reason) => reason >= 0x80)
  if (refused < 0) return
  const { filter } = subscriptions[refused]!
  throw new CommandError(
    EXIT.failed,
    `The broker rejected the subscription to "${filter}": ${describeReasonCode(reasons[refused]!, properties.reasonString)}`,
  )
}

function subscriptionOf(filter: string, { qos, retained }: SubFlags): Subscription {
  if (!isValidTopicFilter(filter)) {
    const rule = parseStreamFilter(filter)?.start?.includes('+')
      ? 'a topic filter cannot contain the + of a time zone offset, so give the time in UTC'
      : '+ and # must each fill a whole level, and # must be last'
    throw new CommandError(EXIT.usage, `Invalid topic filter "${filter}": ${rule}`)
  }
  return { filter, qos, noLocal: false, retainAsPublished: false, retainHandling: retained ? 0 : 2 }
}

/** Formats a message as its raw payload, or with `--json` in the format of the HTTP API. */
function format(message: Publish, flags: SubFlags): string | Buffer {
  const { topic, payload, qos, retain, properties } = message
  if (!flags.json) return lineOf(topic, payload, flags)
  const { messageExpiryInterval: expirySeconds } = properties
  const shown = {
    topic,
    ...showBytes('payload', payload),
    bytes: payload.length,
    qos,
    retain,
    time: new Date().toISOString(),
    ...(expirySeconds === undefined ? {} : { expirySeconds }),
    ...showProperties(properties),
  }
  return formatJson(shown)
}

function lineOf(topic: string, payload: Uint8Array, { verbose }: SubFlags): Buffer {
  return Buffer.concat([Buffer.from(verbose ? `${escapeText(topic)} ` : ''), formatPayload(payload), Buffer.from('\n')])
}
