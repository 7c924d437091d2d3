import type { Problem } from '../../../api/problems.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { FlagsOf } from '../../../command/commander.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { checkTopic } from '../../../command/mqtt-connection.ts'
import { formatJson, formatPayload, payloadOf } from '../../../command/table.ts'
import { showProperties } from '../dto.ts'
import type { declareRequest } from './declaration.ts'
import { payloadsOf, propertiesOf } from './flags.ts'

/** The CLI waits this much longer than the node, so that the user sees the node's error. */
const GRACE_MS = 10_000

type RequestFlags = FlagsOf<typeof declareRequest>

/** Publishes a command through the HTTP API, and prints its reply. */
export async function request(flags: RequestFlags): Promise<number> {
  const { topic, qos, replyTopic, timeout: timeoutSeconds, expiry: expirySeconds } = flags
  checkTopic(topic)
  if (replyTopic !== undefined) checkTopic(replyTopic)
  const properties = showProperties(propertiesOf(flags))
  let payloadBase64 = ''
  for await (const payload of payloadsOf(flags, '--message, --file, --stdin and --empty'))
    payloadBase64 = payload.toString('base64')
  const reply = await apiRequest(flags, 'POST /tenants/{tenant}/request', {
    to: 'send the request',
    params: { tenant: flags.tenant },
    body: { topic, qos, payloadBase64, replyTopic, timeoutSeconds, expirySeconds, ...properties },
    msMax: Math.ceil(timeoutSeconds * 1_000) + GRACE_MS,
  }).catch((error: Error) => {
    const isUnanswered = (error.cause as Partial<Problem> | undefined)?.code === 'NO_REPLY'
    throw isUnanswered ? new CommandError(EXIT.notReady, error.message) : error
  })
  if (flags.json) process.stdout.write(formatJson(reply, 2))
  else process.stdout.write(formatPayload(payloadOf(reply)))
  // A file or a pipe gets the exact bytes.
  if (!flags.json && process.stdout.isTTY) process.stdout.write('\n')
  return EXIT.ok
}
