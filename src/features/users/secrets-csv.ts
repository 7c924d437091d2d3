/** The CSV file in which the CLI and the console hand out generated secrets. */
import type { DeviceSecret } from '../../auth/device-secrets.ts'

export type { DeviceSecret }

/** Provisioning scripts read the file, so it has no byte order mark and no carriage returns. */
export const SECRETS_HEADER = 'username,password,client_id,password_hash\n'

/**
 * Guards against CSV formula injection. A spreadsheet may start a formula at the start of a cell, or after a character
 * that it takes for the delimiter. Export inserts an apostrophe before each such formula, and import removes one. A
 * formula that already has an apostrophe gets another, so import restores the exact text. The `escape_formulas` option
 * of csv-stringify is not used, because it cannot be reversed.
 */
const FORMULA = String.raw`(?='*[\s"]*[=+\-@＝＋－＠])`
const UNGUARDED = new RegExp(`(?<=^|[,;|])${FORMULA}`, 'g')
const GUARD = new RegExp(`(?<=^|[,;|])'${FORMULA}`, 'g')

export function guardFormulas(cell: string): string {
  return cell.replaceAll(UNGUARDED, "'")
}

export function unguardFormulas(cell: string): string {
  return cell.replaceAll(GUARD, '')
}

export const GUARD_WARNING =
  'a name or client id that a spreadsheet would run as a formula has an apostrophe before its = + - or @, which the device must not send'

export function isGuarded({ username, clientId }: DeviceSecret): boolean {
  return [username, clientId ?? ''].some((text) => guardFormulas(text) !== text)
}

/** Formats the lines that follow {@link SECRETS_HEADER}. */
export function formatSecrets(secrets: readonly DeviceSecret[]): string {
  const lines = secrets.map(({ username, password, clientId, passwordHash }) => {
    return `${cellOf(username)},${password},${cellOf(clientId ?? '')},${passwordHash}\n`
  })
  return lines.join('')
}

/** Quotes by RFC 4180. csv-stringify is not used, because it needs Node.js's `Buffer`, which the console lacks. */
function cellOf(text: string): string {
  const cell = guardFormulas(text)
  return /[\s",;|]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell
}
