import { splitUserName } from '../../../auth/identity.ts'
import { DEFAULT_TENANT, isTenantName } from '../../../domain/ids.ts'
import { quoteVisibly } from '../../../domain/stray-characters.ts'
import { userWarnings } from '../../typing-warnings.ts'
import type { UserInput } from '../user-input.ts'
import { refuse } from './fields.ts'
import type { ReadOptions, UserRow } from './read.ts'

export interface ReviewOptions extends ReadOptions {
  /** Imports every name as it is written, even if it looks like a typing error, a comment or a login. */
  exact?: boolean | undefined
}

const USERS_MAX = 5_000_000
const EXACT = 'or add --exact if it is meant as written'

/** The rows of a spreadsheet or a database report that hold no user, by the text in their name column. */
const OTHER_ROWS: readonly [RegExp, string][] = [
  [/^(?:#|\/\/|-- )/, 'a comment'],
  [/^(?:(?:grand |sub)?totals?|sum|summe|gesamt|count)(?:$|\s*[:=]|\s+(?:\d|users|rows))/i, 'a total'],
  [/^\(?\d+ (?:users?|rows?|records?|entries)\b|:\s+\d+$/i, 'a total'],
  [/^(?:generated|exported|printed|created|source|notes?)(?::\s| (?:on|at|by|from) )|^page \d/i, 'a footer'],
  [/^[-=_*+]{3,}$/, 'a separator line'],
  [/^(?:user[ _]?)?name$|^user_id$/i, 'a column title'],
]

/**
 * Returns the tenant that a row belongs to, and its user. A name such as `acme/anna` is read as a login if the row
 * names no tenant and the import does not select another one.
 * @param selected the tenant of the import
 */
export function placeUser(row: UserRow, selected: string, options: ReviewOptions): { tenant: string; user: UserInput } {
  const { tenant: own, ...user } = row.user
  const tenant = own ?? selected
  if (options.exact || options.tenantFromUser === false || row.isLogin || !user.name.includes('/'))
    return { tenant, user }
  const login = splitUserName(user.name)
  const fits = login.tenant === tenant || (own === undefined && selected === DEFAULT_TENANT)
  if (fits && isTenantName(login.tenant) && login.user !== '') {
    return { tenant: login.tenant, user: { ...user, name: login.user } }
  }
  const [name, full] = [user.name, `${tenant}/${user.name}`].map(quoteVisibly)
  return refuse(
    `${row.place}: the user ${name} would have to log in as ${full}: put the tenant in the column "tenant", ${EXACT}`,
  )
}

/** Checks that the valid rows of a file are the users that its author meant, and that each is listed once. */
export class ImportReview {
  readonly #tenant: string
  readonly #options: ReviewOptions
  readonly #keys = new Set<string>()
  /** The first place and the number of the rows with each kind of warning. */
  readonly #warnings = new Map<string, { place: string; count: number }>()

  constructor(tenant: string, options: ReviewOptions) {
    this.#tenant = tenant
    this.#options = options
  }

  /** Returns the result of {@link placeUser}. Throws INVALID_ARGUMENT if the row is refused. */
  add(row: UserRow): { tenant: string; user: UserInput } {
    const { place } = row
    if (!this.#options.exact) checkName(row)
    const { tenant, user } = placeUser(row, this.#tenant, this.#options)
    const key = `${tenant}/${user.name}`
    if (this.#keys.has(key)) refuse(`${place}: the user "${user.name}" is listed twice`)
    if (this.#keys.size === USERS_MAX) refuse(`A file may have at most ${USERS_MAX} users: split it`)
    this.#keys.add(key)
    if (row.user.tenant === undefined && tenant !== this.#tenant) {
      this.#warn(place, 'the text before the / in the name is read as the tenant, as in a login')
    }
    for (const warning of row.warnings) this.#warn(place, warning)
    return { tenant, user }
  }

  has(tenant: string, name: string): boolean {
    return this.#keys.has(`${tenant}/${name}`)
  }

  /** Returns the warnings about the file. Throws INVALID_ARGUMENT if it has no users. */
  finish(): string[] {
    if (this.#keys.size === 0) refuse('The file has no users: it is empty, or has only a header and comments')
    return Array.from(this.#warnings, ([text, { place, count }]) => {
      return `${place}${count === 1 ? '' : ` and ${count - 1} more`}: ${text}`
    })
  }

  #warn(place: string, text: string): void {
    const found = this.#warnings.get(text) ?? { place, count: 0 }
    found.count++
    this.#warnings.set(text, found)
  }
}

function checkName({ place, user, isCsv }: UserRow): void {
  const kind = isCsv ? OTHER_ROWS.find(([pattern]) => pattern.test(user.name))?.[1] : undefined
  if (kind !== undefined) {
    refuse(`${place}: ${quoteVisibly(user.name)} looks like ${kind}, not a user: delete the line, ${EXACT}`)
  }
  // Spreadsheets rewrite long numbers, such as an IMEI, as `3.56938E+14`.
  const number = [user.name, user.clientId ?? ''].find((text) => /^\d(?:[.,]\d+)?E\+\d\d$|^\d+\.0$/.test(text))
  if (isCsv && number !== undefined) {
    refuse(`${place}: a spreadsheet has probably reformatted the number ${number}: save its column as text, ${EXACT}`)
  }
  const [warning] = userWarnings(user)
  if (warning !== undefined) refuse(`${place}: ${warning}: correct it, ${EXACT}`)
}
