import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { checkTopic, connectClient, unlessLost } from '../../../command/mqtt-connection.ts'
import { printFailure } from '../../../command/report-error.ts'
import { type PublishProperties, REASON, reasonName } from '../../../mqtt/codec/index.ts'
import { describeReasonCode, type MqttClient } from '../../../mqtt-client/client.ts'
import { showProperties } from '../dto.ts'
import type { declarePub } from './declaration.ts'
import { type Payloads, payloadsOf, propertiesOf } from './flags.ts'
import { publishOverApi, type TenantEndpoint, tenantEndpointOf } from './pubsub-http.ts'
import { likelyRefusal, subscriptionPrefixWarning } from './reserved-topics.ts'

type PubFlags = FlagsOf<typeof declarePub>

/** Publishes messages as an MQTT client, or through the HTTP API. */
export async function pub(flags: PubFlags): Promise<number> {
  checkTopic(flags.topic)
  const warning = subscriptionPrefixWarning(flags.topic)
  if (warning !== null) printFailure(`warning: ${warning}`)
  const payloads = payloadsOf(flags, '--message, --file, --stdin, --lines and --empty')
  const properties = propertiesOf(flags)
  const place = await tenantEndpointOf(flags)
  const explanations = new Map<number, string | undefined>()
  const onRefusal = (reason: number, text?: string) => void explanations.set(reason, explanations.get(reason) ?? text)
  const options = { ...flags, properties, onRefusal }
  const reasons = await (place === null ? asClient(payloads, options) : throughApi(place, payloads, options))
  const refused = [...reasons.keys()].filter((reason) => reason >= 0x80)
  if (flags.json) process.stdout.write(`${JSON.stringify(summaryOf(flags, reasons))}\n`)
  else if (refused.length === 0) process.stdout.write(`${formatSummary(flags, reasons)}\n`)
  if (refused.length === 0) return EXIT.ok
  const cause = likelyRefusal(flags.topic)
  const why = refused
    .map((reason) => describeReasonCode(reason, cause === null ? explanations.get(reason) : undefined))
    .join(', ')
  throw new CommandError(
    EXIT.failed,
    `The broker rejected messages for "${flags.topic}": ${why}${cause === null ? '' : `. ${cause}`}`,
  )
}

/** Number of messages acknowledged with each reason code. */
type Reasons = Map<number, number>

type PublishOptions = PubFlags & { properties: PublishProperties; onRefusal(reason: number, text?: string): void }

async function asClient(payloads: Payloads, options: PublishOptions): Promise<Reasons> {
  const client = await connectClient(options)
  const refusal = options.qos === 0 ? likelyRefusal(options.topic) : null
  // A broker cannot report that it has dropped a QoS 0 message.
  const needsAcknowledgement = refusal !== null && client.limits.maximumQos > 0
  if (refusal !== null && !needsAcknowledgement) printFailure(`warning: the broker may drop this message. ${refusal}`)
  const qos = needsAcknowledgement ? 1 : options.qos
  const reasons = await unlessLost(client, publishAll(client, payloads, { ...options, qos }))
  await client.end()
  if (!needsAcknowledgement) return reasons
  // As for any QoS 0 message, the result does not show whether it had subscribers.
  const unmatched = reasons.get(REASON.NO_MATCHING_SUBSCRIBERS)
  if (unmatched !== undefined) reasons.set(REASON.SUCCESS, (reasons.get(REASON.SUCCESS) ?? 0) + unmatched)
  reasons.delete(REASON.NO_MATCHING_SUBSCRIBERS)
  return reasons
}

/** Publishes the messages one at a time, to preserve their order. */
async function throughApi(place: TenantEndpoint, payloads: Payloads, options: PublishOptions): Promise<Reasons> {
  const { topic, qos, retain = false, expiry, id, properties } = options
  const common = {
    topic,
    qos,
    retain,
    ...showProperties(properties),
    ...(expiry === undefined ? {} : { expirySeconds: expiry }),
    ...(id === undefined ? {} : { clientId: id }),
  }
  const reasons = new Map<number, number>()
  let lastNote: string | undefined
  for await (const payload of payloads) {
    const { reasonCode: reason, note } = await publishOverApi(place, {
      ...common,
      payloadBase64: payload.toString('base64'),
    })
    if (note !== undefined && note !== lastNote) printFailure(`note: ${note}`)
    lastNote = note ?? lastNote
    reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
  }
  return reasons
}

async function publishAll(
  client: MqttClient,
  payloads: Payloads,
  { topic, qos, retain = false, properties, onRefusal }: PublishOptions,
): Promise<Reasons> {
  const reasons = new Map<number, number>()
  const open = new Set<Promise<void>>()
  for await (const payload of payloads) {
    await client.ready()
    const acknowledged = client.publish({ topic, payload, qos, retain, properties }, onRefusal).then((reason) => {
      reasons.set(reason, (reasons.get(reason) ?? 0) + 1)
      open.delete(acknowledged)
    })
    acknowledged.catch(() => {}) // This promise rejection can be ignored, because the caller reports the lost MQTT connection.
    open.add(acknowledged)
  }
  await Promise.all(open)
  await client.settled()
  return reasons
}

function summaryOf({ topic, qos }: PubFlags, reasons: Reasons): object {
  const outcomes = [...reasons].map(([reasonCode, count]) => ({ reasonCode, reason: reasonName(reasonCode), count }))
  return { topic, qos, outcomes }
}

function formatSummary({ topic, qos }: PubFlags, reasons: Reasons): string {
  const count = [...reasons.values()].reduce((sum, each) => sum + each, 0)
  const messages = `${count} ${count === 1 ? 'message' : 'messages'} to ${topic}`
  if (qos === 0) return `sent ${messages}`
  const unmatched = reasons.get(REASON.NO_MATCHING_SUBSCRIBERS) ?? 0
  return `published ${messages}${unmatched === 0 ? '' : `; ${unmatched === count ? 'no matching subscribers' : `${unmatched} without matching subscribers`}`}`
}
