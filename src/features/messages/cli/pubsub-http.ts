/** `pub` and `sub` over the HTTP API, for users who have an API token instead of MQTT credentials. */

import type { Body, Result } from '../../../api-client/client.ts'
import { apiRequestTo, eventsOf, openApiStream } from '../../../command/api-client.ts'
import { findTarget } from '../../../command/default-ports.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import type { ClientFlags } from '../../../command/mqtt-connection.ts'
import { apiUrlOf, type Target } from '../../../command/target.ts'
import { PUBLISH_CALL_MS_MAX } from '../../../domain/broadcast.ts'
import { DEFAULT_TENANT } from '../../../domain/ids.ts'

type MessageOutput = Result<'GET /tenants/{tenant}/retained/message'>
type MessageInput = Body<'POST /tenants/{tenant}/publish'>

const MQTT_ONLY_FLAGS = [
  ...['url', 'host', 'port', 'user', 'password', 'passwordFile', 'session', 'cert', 'key', 'insecure'],
  ...['willTopic', 'willMessage', 'willQos', 'willRetain'],
] as const satisfies (keyof ClientFlags)[]

/** Where `pub` and `sub` send HTTP requests: the node and the tenant. */
export interface TenantEndpoint {
  target: Target
  tenant: string
}

/** Returns the node and tenant for `pub` or `sub`, or null if the command should connect over MQTT instead. */
export async function tenantEndpointOf(flags: ClientFlags): Promise<TenantEndpoint | null> {
  if (flags.api === undefined && ((flags.url ?? flags.host ?? flags.port) !== undefined || apiUrlOf(flags) === null))
    return null
  const wrong = MQTT_ONLY_FLAGS.find((name) => flags[name] !== undefined)
  if (wrong === undefined) return { target: await findTarget(flags), tenant: flags.tenant ?? DEFAULT_TENANT }
  const option = wrong.replace(/[A-Z]/, (letter) => `-${letter.toLowerCase()}`)
  throw new CommandError(
    EXIT.usage,
    `--${option} applies only to MQTT connections: it cannot be used with --api or FLOCKMQ_API_URL`,
  )
}

/** Publishes one message over the HTTP API. An error response fails the command. */
export async function publishOverApi(
  { target, tenant }: TenantEndpoint,
  body: MessageInput,
): Promise<Result<'POST /tenants/{tenant}/publish'>> {
  const request = { to: 'publish', params: { tenant }, body, msMax: PUBLISH_CALL_MS_MAX }
  return await apiRequestTo(target, 'POST /tenants/{tenant}/publish', request)
}

/** Yields messages as they are published, until `signal` aborts. Throws if the node closes the stream. */
export async function* readOverApi(
  { target, tenant }: TenantEndpoint,
  { filters, retained }: { filters: readonly string[]; retained: boolean },
  signal: AbortSignal,
): AsyncGenerator<MessageOutput> {
  try {
    const input = await openApiStream(
      target,
      'GET /tenants/{tenant}/messages',
      { to: 'show messages', params: { tenant }, query: { retained, filter: filters } },
      signal,
    )
    for await (const { event, data } of eventsOf<'GET /tenants/{tenant}/messages'>(input.setEncoding('utf8'))) {
      if (event === 'message' || event === 'retained') yield data
      else if (event === 'dropped')
        process.stderr.write(`${data.count} messages were dropped: they arrived faster than they were read\n`)
      else if (data.error !== undefined) throw new CommandError(EXIT.failed, data.error)
    }
  } catch (error) {
    if (error instanceof CommandError && !signal.aborted) throw error
  }
  if (!signal.aborted) throw new CommandError(EXIT.failed, `The node at ${target.api} closed the message stream`)
}
