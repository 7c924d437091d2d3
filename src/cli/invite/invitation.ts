/**
 * The file that `flockmq invite` writes: a comment, then the base64 of a SHA-256 checksum and JSON. It is text, so that
 * it can be pasted into a terminal. The checksum detects accidents, and is no signature.
 */

import { createHash } from 'node:crypto'
import { isMapping } from '../../base/options/mapping.ts'
import { jsonFields } from '../../base/text/json.ts'
import { canonicalHost } from '../../features/certificates/pki/hosts.ts'
import type { SeedName } from './seed-names.ts'

export interface Invitation {
  host: string
  /** Whether the node is meant for the machine of the node that invited it. */
  isLocal: boolean
  seeds: string[]
  /** Only the new machine can tell whether these resolve there. Release 0.5.0 neither writes nor reads them. */
  seedNames?: SeedName[]
  /** The content of the configuration file, without the seeds. Paths in the node's directory are written by {@link pathInDirectory}. */
  settings: Record<string, unknown>
  files: { name: string; base64: string; isPublic: boolean }[]
}

/** The names in the node's directory that no file of an invitation may have. */
export const OWN_NAMES = { config: 'flockmq.yml', data: 'data', id: 'invitation-id' } as const
export const INVITATION_BYTES_MAX = 32 * 1024 * 1024

const FORMAT = 1
const CHECKSUM_BYTES = 32
const BEGIN = '-----BEGIN FLOCKMQ INVITATION-----'
const END = '-----END FLOCKMQ INVITATION-----'
const FILE_NAME = /^\w[\w.-]{0,127}$/
const PATH_IN_DIRECTORY = /(?<=^|^\$\{file:)\$\{directory\}([^}]*)/

/** Returns a placeholder for a path. No other value resembles it, because `${` is escaped in those. */
export function pathInDirectory(name: string): string {
  return `\${directory}${name}`
}

/** Returns the settings with each placeholder replaced by the path of its name. */
export function withPaths(settings: Invitation['settings'], pathOf: (name: string) => string): Invitation['settings'] {
  return JSON.parse(JSON.stringify(settings), (_key, value: unknown) =>
    typeof value === 'string' ? value.replace(PATH_IN_DIRECTORY, (_all, name: string) => pathOf(name)) : value,
  )
}

export function encodeInvitation(invitation: Invitation): string {
  const json = Buffer.from(JSON.stringify({ format: FORMAT, ...invitation }))
  const lines = Buffer.concat([checksumOf(json), json])
    .toString('base64')
    .replaceAll(/.{1,76}/g, '$&\n')
  const comment = `# Holds the secrets of a FlockMQ cluster. On ${invitation.host}, run: flockmq start --join FILE`
  return `${comment}\n${BEGIN}\n${lines}${END}\n`
}

/** Returns an invitation and an id of its content. Throws an error whose message completes "Cannot read FILE: ". */
export function decodeInvitation(text: string): { id: string; invitation: Invitation } {
  const [, body, another] = text.split(BEGIN, 3)
  if (body === undefined) throw new Error('it is not a file that `flockmq invite` wrote')
  if (another !== undefined) throw new Error('it holds more than one invitation')
  if (!body.includes(END)) throw new Error('it is truncated; copy it again')
  const bytes = Buffer.from(body.slice(0, body.indexOf(END)), 'base64')
  const [checksum, json] = [bytes.subarray(0, CHECKSUM_BYTES), bytes.subarray(CHECKSUM_BYTES)]
  if (!checksum.equals(checksumOf(json))) throw new Error('it was edited or damaged; copy it again')
  const { format, ...content } = jsonFields(json.toString())
  if (Number(format) > FORMAT) throw new Error('a later release wrote it; upgrade FlockMQ on this machine')
  if (!isInvitation(content)) throw new Error('its content is invalid; create it again with `flockmq invite`')
  for (const { name } of content.files) checkedName(name)
  withPaths(content.settings, checkedName)
  return { id: checksum.toString('hex'), invitation: content }
}

function checksumOf(bytes: Buffer): Buffer {
  return createHash('sha256').update(bytes).digest()
}

function isInvitation(content: object): content is Invitation {
  const { host, seeds, seedNames = [], settings, files } = content as Record<string, unknown>
  return (
    typeof host === 'string' &&
    canonicalHost(host) === host &&
    Array.isArray(seeds) &&
    seeds.every((seed) => typeof seed === 'string') &&
    Array.isArray(seedNames) &&
    seedNames.every((each) => isMapping(each) && typeof each.name === 'string' && Array.isArray(each.addresses)) &&
    isMapping(settings) &&
    Array.isArray(files) &&
    files.every((file) => isMapping(file) && typeof file.name === 'string' && typeof file.base64 === 'string')
  )
}

function checkedName(name: string): string {
  if (FILE_NAME.test(name)) return name
  throw new Error(`${JSON.stringify(name.slice(0, 128))} is not the name of a file inside the node's directory`)
}
