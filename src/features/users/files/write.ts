import type { User } from '../../../auth/builtin/records.ts'
import { CSV_HEADER, formatCsv } from './csv.ts'
import { OMITTED, type UserFormat } from './formats.ts'

/** Formats pages of users as a file that `readUsers` reads back. */
export async function* writeUsers(pages: AsyncIterable<User[]>, format: UserFormat): AsyncGenerator<Uint8Array> {
  // Send the CSV header together with the first page of users. If reading that page fails, nothing has been sent yet,
  // so the API can still return an HTTP error.
  let header = CSV_HEADER
  for await (const users of pages) {
    if (format === 'csv') yield Buffer.from(header + formatCsv(users))
    else if (users.length > 0) yield Buffer.from(users.map(format === 'jsonl' ? jsonLine : mosquittoLine).join(''))
    header = ''
  }
}

function jsonLine({ name, passwordHash, roles, disabled, clientId, limits }: User): string {
  return `${JSON.stringify({ name, passwordHash, roles, disabled, clientId, limits })}\n`
}

function mosquittoLine({ name, passwordHash, disabled, limits }: User): string {
  const omitted = (reason: string) => `${OMITTED}${JSON.stringify(name)}: ${reason}\n`
  if (disabled) return omitted('the user is disabled')
  if (limits?.networks) return omitted('the user is limited to networks')
  if (!/^\$[67]\$/.test(passwordHash ?? '')) return omitted('it has no password hash that mosquitto can read')
  if (/[:/]|^[\s#]|\s$/.test(name)) return omitted('the format cannot hold this name')
  return `${name}:${passwordHash}\n`
}
