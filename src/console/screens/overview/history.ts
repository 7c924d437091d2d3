import { useRef } from 'preact/hooks'
import { call, type Resource, type Result, useLoad } from '../../api/index.ts'

export type History = Result<'GET /history'>

export const HOUR_SECONDS = 3600
/**
 * Consecutive polls of the traffic history overlap by this many seconds, because a node may have recorded a sample
 * late.
 */
const OVERLAP_SECONDS = 10

/**
 * Polls the last hour of traffic, for one tenant or for all. Later polls fetch only new samples and append them. So if
 * a node fails and loses its history, its earlier traffic stays on the page.
 */
export function useHistory(tenant: string | null): Resource<History> {
  const known = useRef<{ tenant: string | null; history: History; loadedAt: number; completeAt: number } | null>(null)
  return useLoad(
    `history ${tenant ?? '*'}`,
    async (signal) => {
      const old = known.current?.tenant === tenant ? known.current : null
      const loadedAt = Date.now()
      let fresh = await load(tenant, old?.loadedAt ?? 0, signal)
      // Earlier traffic samples are incomplete, because a node was not responding. All nodes respond now, so load those
      // samples again.
      if (old?.history.silent.length && fresh.silent.length === 0) fresh = await load(tenant, old.completeAt, signal)
      const history = lastSeconds(old === null ? fresh : append(old.history, fresh), HOUR_SECONDS)
      const completeAt = fresh.silent.length === 0 ? loadedAt : (old?.completeAt ?? 0)
      known.current = { tenant, history, loadedAt, completeAt }
      return history
    },
    { everyMs: 2500 },
  )
}

function load(tenant: string | null, sinceMs: number, signal: AbortSignal): Promise<History> {
  const missing = Math.max(0, Math.ceil((Date.now() - sinceMs) / 1000))
  const query = { seconds: Math.min(HOUR_SECONDS, missing + OVERLAP_SECONDS) }
  return tenant === null
    ? call('GET /history', { query }, signal)
    : call('GET /tenants/{tenant}/history', { params: { tenant }, query }, signal)
}

export function lastSeconds(history: History, seconds: number): History {
  const fromMs = (history.times.at(-1) ?? 0) - seconds * 1000
  const first = history.times.findIndex((time) => time > fromMs)
  const cut = combine(history, history, (column) => column.slice(Math.max(0, first)))
  return { ...cut, drops: cut.drops.filter(({ rates }) => rates.some((rate) => rate > 0)) }
}

function append(old: History, fresh: History): History {
  const halfMs = fresh.intervalSeconds * 500
  const afterOld = (old.times.at(-1) ?? 0) + halfMs
  const beforeFresh = (fresh.times[0] ?? Number.POSITIVE_INFINITY) - halfMs
  // The newly polled samples overlap with those already shown, and normally replace them. But if a node did not respond
  // to this poll, the new samples lack its traffic. Keep the old ones in that case.
  const cutMs = fresh.silent.length > 0 ? afterOld : beforeFresh
  const countBefore = ({ times }: History) => times.filter((time) => time < cutMs).length
  const [kept, skipped] = [countBefore(old), countBefore(fresh)]
  return combine(old, fresh, (before, after) => [...before.slice(0, kept), ...after.slice(skipped)])
}

/** Combines two traffic histories by applying `join` to each pair of corresponding data series. */
function combine(a: History, b: History, join: <Value>(a: Value[], b: Value[]) => Value[]): History {
  const { intervalSeconds, silent, drops, ...columns } = b
  const names = Object.keys(columns) as (keyof typeof columns)[]
  const ratesOf = (history: History, reason: string) =>
    history.drops.find((each) => each.reason === reason)?.rates ?? history.times.map(() => 0)
  const reasons = [...new Set([...a.drops, ...drops].map(({ reason }) => reason))].sort()
  return {
    ...(Object.fromEntries(names.map((name) => [name, join(a[name], b[name])])) as typeof columns),
    drops: reasons.map((reason) => ({ reason, rates: join(ratesOf(a, reason), ratesOf(b, reason)) })),
    intervalSeconds,
    silent,
  }
}
