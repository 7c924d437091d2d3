import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { MESSAGE, MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { HttpError } from '../../api/problems.ts'
import { REQUEST_SECONDS } from '../../api/request-timeout.ts'
import { object, optional, refine } from '../../api/schema.ts'
import { quote } from './dto.ts'
import type { RequestRouter } from './request-router.ts'

/** The memory of a waiting request's subscription and timer. The request also keeps its decoded payload. */
const WAITING_BYTES = 8 * 1024

const { retain: _retain, ...FIELDS } = MESSAGE.properties

const COMMAND = object({
  ...FIELDS,
  qos: refine(FIELDS.qos, { default: 1, description: 'Quality of service.' }),
  expirySeconds: refine(FIELDS.expirySeconds, { description: 'Message Expiry Interval. Default: the timeout.' }),
  responseTopic: refine(FIELDS.responseTopic, { description: 'Response Topic. Default: `flockmq/replies/RANDOM`.' }),
  correlationData: refine(FIELDS.correlationData, { description: 'Correlation Data, as text. Default: random.' }),
  ...optional({
    replyTopic: refine(FIELDS.topic, {
      description: 'For an MQTT 3 device: the next message on this topic is the reply. Its requests take turns.',
    }),
    timeoutSeconds: Type.Number({ ...REQUEST_SECONDS, description: 'How long to wait for the reply.' }),
  }),
})

/** The route that publishes a command and responds with its reply. */
export function requestRoutes(requests: Pick<RequestRouter, 'request'>, bodyBytesMax: number) {
  return [
    route('POST /tenants/{tenant}/request', {
      role: 'publish',
      tag: 'messages',
      summary: 'Publish a command and wait for its reply.',
      audited: false,
      concurrent: true,
      body: COMMAND,
      bodyBytesMax,
      result: MESSAGE_OUTPUT,
      handle: async ({ params: { tenant }, body, holder, charge, signal }) => {
        charge.add(WAITING_BYTES + (body.payload ?? body.payloadBase64 ?? '').length)
        const { replyTopic = null, timeoutSeconds = REQUEST_SECONDS.default, ...command } = body
        const timeoutMs = Math.round(timeoutSeconds * 1_000)
        const outcome = await requests.request({ tenant, holder, command, replyTopic, timeoutMs }, signal())
        if (outcome.reply !== null) return outcome.reply
        const how = replyTopic === null ? ' with the Correlation Data. For an MQTT 3 device, name a reply topic' : ''
        const hint = outcome.isMatched
          ? `check that the device is online, may publish to that topic, and replies there${how}`
          : `no subscription matches the command's topic ${quote(command.topic)}`
        throw new HttpError('NO_REPLY', `No reply on ${quote(outcome.topic)} within ${timeoutSeconds} s: ${hint}`)
      },
    }),
  ]
}
