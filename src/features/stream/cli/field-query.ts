/** Runs a query of fields on a node until its rows are complete, or fails with advice on how to get the rest. */
import { isDeepStrictEqual } from 'node:util'
import type { Result } from '../../../api-client/client.ts'
import { apiEvents } from '../../../command/api-client.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { targetOf } from '../../../command/target.ts'
import type { FieldRow } from '../../../stream/index.ts'
import type { RowTally } from './row-tally.ts'
import type { ReadFlags } from './selection.ts'

const ROUTE = 'GET /tenants/{tenant}/streams/{name}/fields'
type Events = Result<typeof ROUTE>
type Range = Pick<ReadFlags, 'from' | 'to' | 'limit'>

/**
 * A node closes a response that stays unread for a minute, to free its memory. If the output has held a request back
 * for this long in total, as `less` does, a closed connection is therefore no failure, and the query is reopened.
 */
const PAUSED_MS_MIN = 45_000
const CHANGED = 'The messages changed or expired while the output was paused'

export class FieldQuery {
  readonly #name: string
  readonly #flags: ReadFlags
  readonly #tally: RowTally
  readonly #onProgress: (progress: Events['progress']) => void
  /** The bounds that the node resolved for the first request. */
  #bounds: Events['start'] | null = null
  /** How long the current request has waited for the output. It is 0 after a failure that reopening would not cure. */
  #pausedMs = 0

  constructor(name: string, flags: ReadFlags, tally: RowTally, onProgress: (progress: Events['progress']) => void) {
    this.#name = name
    this.#flags = flags
    this.#tally = tally
    this.#onProgress = onProgress
  }

  /** Yields each row once, in batches, and adds it to the tally. With `--last`, the newest come first. */
  async *batches(): AsyncGenerator<readonly FieldRow[]> {
    for (let range: Range = this.#flags; ; range = this.#rest()) {
      try {
        return yield* this.#request(range)
      } catch (error) {
        if (this.#bounds === null || !(error instanceof CommandError)) throw error
        const hasPrinted = this.#tally.rows > 0 && this.#flags.last === undefined
        if (hasPrinted && this.#pausedMs >= PAUSED_MS_MIN) continue
        const advice = hasPrinted ? this.#describeRest() : 'no rows were printed. Repeat the command.'
        throw new CommandError(EXIT.failed, `${error.message}\nThe output is incomplete: ${advice}`, { cause: error })
      }
    }
  }

  async *#request({ from, to, limit }: Range): AsyncGenerator<readonly FieldRow[]> {
    const { tenant, filter, timeZone, fields, every, steps, convert, last } = this.#flags
    const rowsMax = this.#flags.limit ?? Number.POSITIVE_INFINITY
    const tally = this.#tally
    // The node does not limit intervals, so their query is cancelled after the last row that is wanted.
    const nodeLimit = every === undefined ? (last ?? limit) : null
    const order = last === undefined ? null : 'newest'
    const events = apiEvents(targetOf(this.#flags), ROUTE, {
      to: 'read a stream',
      params: { tenant, name: this.#name },
      query: { filter, from, to, timeZone, fields, every, steps, convert, limit: nodeLimit, order },
    })
    const isFirst = tally.rows === 0
    // A reopened query begins with the rows that share the time of the last printed one.
    let toSkip = tally.rowsAtLast
    this.#pausedMs = 0
    for await (const { event, data } of events) {
      if (event === 'start') this.#bounds ??= data
      else if (event === 'progress') this.#onProgress(data)
      else if (event === 'gap') tally.gaps.add(data.cause)
      else if (event === 'error') throw this.#failure(data.message)
      else if (event === 'end') {
        if (toSkip > 0) throw this.#failure(CHANGED)
        // Only the node can distinguish truncated values and unparsed payloads from others.
        if (isFirst) tally.totals = data.fields
        return
      } else if (event === 'rows') {
        const skipped = Math.min(toSkip, data.rows.length)
        toSkip -= skipped
        if (skipped > 0 && toSkip === 0 && !isDeepStrictEqual(data.rows[skipped - 1], tally.last))
          throw this.#failure(CHANGED)
        const rows = data.rows.slice(skipped, skipped + rowsMax - tally.rows)
        tally.add(rows)
        const startMs = performance.now()
        if (rows.length > 0) yield rows
        this.#pausedMs += performance.now() - startMs
        if (every !== undefined && tally.rows === rowsMax) return
      }
    }
    throw new CommandError(EXIT.failed, 'The node closed the connection before the query ended')
  }

  #failure(message: string): CommandError {
    this.#pausedMs = 0
    return new CommandError(EXIT.failed, message)
  }

  /** Returns the range that begins at the time of the last printed row. */
  #rest(): Range {
    const { from, to } = this.#bounds!
    const { last, rows, rowsAtLast } = this.#tally
    const { limit } = this.#flags
    // The first interval can begin before `from`.
    const next = from !== null && Date.parse(from) > Date.parse(last!.time) ? from : last!.time
    return limit === undefined ? { from: next, to } : { from: next, to, limit: limit - rows + rowsAtLast }
  }

  #describeRest(): string {
    const { from, to, limit } = this.#rest()
    const { last, rows, rowsAtLast } = this.#tally
    const options = `--from ${from} --to ${to}${limit === undefined ? '' : ` --limit ${limit}`}`
    const repeated = rowsAtLast === 1 ? 'row, which is' : `${rowsAtLast} rows, which are`
    return [
      `it ends after ${rows} ${rows === 1 ? 'row' : 'rows'}, at ${last!.time}.`,
      `To continue, repeat the command with ${options}, and skip its first ${repeated} already printed.`,
    ].join('\n')
  }
}
