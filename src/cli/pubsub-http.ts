/** `pub` and `sub` for whoever has a token of the API, and is no MQTT client. */
import type { Readable } from 'node:stream'
import type { GivenMessage, ShownMessage } from '../admin/messages/dto.ts'
import type { Published } from '../admin/messages/publisher.ts'
import { DEFAULT_TENANT } from '../base/ids.ts'
import { askTarget, openAnswer } from './api-client.ts'
import type { ClientFlags } from './client/connect.ts'
import { CommandError, EXIT } from './exit.ts'
import { apiUrlOf, type Target, targetOf } from './target.ts'
import { tenantPath } from './tenant-option.ts'

const OF_CLIENTS = [
  ...['url', 'user', 'password', 'passwordFile', 'session', 'cert', 'key', 'insecure'],
  ...['willTopic', 'willMessage', 'willQos', 'willRetain'],
] as const satisfies (keyof ClientFlags)[]

/** A tenant on a node. */
export interface ApiPlace {
  target: Target
  path: string
}

/** Null: the command is to be an MQTT client. */
export function apiPlaceOf(flags: ClientFlags): ApiPlace | null {
  if (flags.api === undefined && (flags.url !== undefined || apiUrlOf(flags) === null)) return null
  const wrong = OF_CLIENTS.find((name) => flags[name] !== undefined)
  if (wrong === undefined) return { target: targetOf(flags), path: tenantPath(flags.tenant ?? DEFAULT_TENANT) }
  const option = wrong.replace(/[A-Z]/, (letter) => `-${letter.toLowerCase()}`)
  throw new CommandError(EXIT.usage, `--${option} is for an MQTT client: it does not go with --api or FLOCKMQ_API_URL`)
}

/** Resolves with the reason code of a PUBACK; a refusal is the failure of the command. */
export async function publishOverApi({ target, path }: ApiPlace, body: GivenMessage): Promise<number> {
  const request = { to: 'publish', path: `${path}/publish`, method: 'POST', body } as const
  return (await askTarget<Published>(target, request)).reasonCode
}

/** Messages as they are published. Ends when `signal` says so; that the node ends it is a failure. */
export async function* readOverApi(
  { target, path }: ApiPlace,
  { filters, retained }: { filters: readonly string[]; retained: boolean },
  signal: AbortSignal,
): AsyncGenerator<ShownMessage> {
  const query = new URLSearchParams({ retained: String(retained) })
  for (const filter of filters) query.append('filter', filter)
  try {
    const input = await openAnswer(target, { to: 'show messages', path: `${path}/messages?${query}` }, signal)
    for await (const { event, data } of eventsOf(input)) {
      if (event === 'message' || event === 'retained') yield data
      else if (event === 'dropped') process.stderr.write(`${data.count} messages were left out: there were too many\n`)
      else if (data.error !== undefined) throw new CommandError(EXIT.failed, data.error)
    }
  } catch (error) {
    if (error instanceof CommandError && !signal.aborted) throw error
  }
  if (!signal.aborted) throw new CommandError(EXIT.failed, `The node at ${target.api} tells no more messages`)
}

/** Server-sent events, as a node writes them: a name, and one line of JSON. */
async function* eventsOf(input: Readable) {
  let rest = ''
  for await (const chunk of input.setEncoding('utf8')) {
    const blocks = (rest + chunk).split('\n\n')
    rest = blocks.pop()!
    for (const block of blocks) {
      const [, event, json] = /^event: (\S+)\ndata: (.*)$/s.exec(block) ?? []
      if (json !== undefined) yield { event, data: JSON.parse(json) }
    }
  }
}
