/** UTC days, numbered from 1970, and the totals of one day. All times in this folder are civil times. */

export const DAY_MS = 86_400_000

/** The totals that only grow. */
export const SUMS = ['messagesIn', 'bytesIn', 'messagesOut', 'bytesOut', 'connectedMs', 'storedByteSeconds'] as const
/** The order is that of the stored form. `storedBytes` is the day's last level. */
export const TOTALS = [...SUMS, 'storedBytes'] as const
export type Totals = Record<(typeof TOTALS)[number], number>

/** Both days are included. */
export interface DaySpan {
  from: number
  to: number
}

export function totalsOf(values: readonly number[] = []): Totals {
  const totals = {} as Totals
  for (let at = 0; at < TOTALS.length; at++) totals[TOTALS[at]!] = values[at] ?? 0
  return totals
}

export function addSums(totals: Totals, added: Partial<Totals>): void {
  for (const name of SUMS) totals[name] += added[name] ?? 0
}

export function dayOf(timeMs: number): number {
  return Math.floor(timeMs / DAY_MS)
}

/** A flush formats the same day several times for each tenant. */
let formatted = { day: Number.NaN, text: '' }

export function formatDay(day: number): string {
  if (day !== formatted.day) formatted = { day, text: new Date(day * DAY_MS).toISOString().slice(0, 10) }
  return formatted.text
}

/** Returns null unless the text is a date that exists, written as 2027-01-31. */
export function parseDay(text: string): number | null {
  const day = /^\d{4}-\d\d-\d\d$/.test(text) ? dayOf(Date.parse(text)) : Number.NaN
  return Number.isNaN(day) || formatDay(day) !== text ? null : day
}

/** Divides a span of time at each midnight. */
export function* byDay(fromMs: number, toMs: number): Generator<[day: number, ms: number]> {
  for (let atMs = fromMs; atMs < toMs;) {
    const endMs = Math.min(toMs, (dayOf(atMs) + 1) * DAY_MS)
    yield [dayOf(atMs), endMs - atMs]
    atMs = endMs
  }
}
