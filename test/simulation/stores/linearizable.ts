/** One call on one key. `start` and `end` are event numbers. */
export interface Operation {
  kind: 'put' | 'cas' | 'add' | 'read'
  /** The value to put, or the number to add. */
  value: string
  /** The expected value of a `cas`. */
  expect: string
  start: number
  /** Infinity if the outcome is unknown. */
  end: number
  /** The value after the call, or the value that a failed `cas` found. Null if `end` is Infinity. */
  result: string | null
  /** Whether a `cas` found the expected value. */
  done: boolean
}

export type Verdict = 'linearizable' | 'not linearizable' | 'undecided'

interface Configuration {
  state: string
  /** Calls that have taken effect but have not returned yet. */
  early: readonly number[]
}

/**
 * Checks whether the history is linearizable.
 *
 * It scans invocations and responses in order, keeping every configuration that is consistent with the history so far.
 * A call takes effect as late as possible, only when a response requires it.
 *
 * Source: Lowe, "Testing for linearizability", Concurrency and Computation 29(4), 2017, 5 (just-in-time), after Wing
 * and Gong, J. Parallel Distrib. Comput. 17, 1993.
 *
 * @param stepsMax the most configurations to examine before returning 'undecided'
 */
export function checkLinearizable(
  operations: readonly Operation[],
  initial: string,
  stepsMax = 200_000,
): { verdict: Verdict; at: Operation | null } {
  const known = operations.filter(({ kind, end }) => kind !== 'read' || end !== Number.POSITIVE_INFINITY)
  const events = known.flatMap((operation, id) => {
    const begin = { at: operation.start, id, ends: false }
    return operation.end === Number.POSITIVE_INFINITY ? [begin] : [begin, { at: operation.end, id, ends: true }]
  })
  events.sort((a, b) => a.at - b.at)
  const pending = new Set<number>()
  let configurations: Configuration[] = [{ state: initial, early: [] }]
  let steps = 0
  for (const { id, ends } of events) {
    if (!ends) {
      pending.add(id)
      continue
    }
    const next = new Map<string, Configuration>()
    const seen = new Set<string>()
    const work = configurations
    for (let each = work.pop(); each !== undefined; each = work.pop()) {
      if (++steps > stepsMax) return { verdict: 'undecided', at: null }
      if (each.early.includes(id)) {
        const settled = { state: each.state, early: each.early.filter((other) => other !== id) }
        next.set(nameOf(settled), settled)
        continue
      }
      for (const other of pending) {
        if (each.early.includes(other)) continue
        const state = effectOf(known[other]!, each.state)
        if (state === null) continue
        const further = { state, early: [...each.early, other].sort((a, b) => a - b) }
        const name = nameOf(further)
        if (seen.has(name)) continue
        seen.add(name)
        work.push(further)
      }
    }
    if (next.size === 0) return { verdict: 'not linearizable', at: known[id]! }
    pending.delete(id)
    configurations = [...next.values()]
  }
  return { verdict: 'linearizable', at: null }
}

function nameOf({ state, early }: Configuration): string {
  return `${early.join(' ')}/${state}`
}

/** Returns the state after the call, or null if its response is impossible in this state. */
function effectOf({ kind, value, expect, result, done }: Operation, state: string): string | null {
  switch (kind) {
    case 'read':
      return result === state ? state : null
    case 'put':
      return value
    case 'add': {
      const after = String(Number(state) + Number(value))
      return result === null || result === after ? after : null
    }
    default: {
      const fits = state === expect
      if (result === null) return fits ? value : state
      if (done !== fits) return null
      if (fits) return value
      return result === state ? state : null
    }
  }
}

/** One call on a list of unique words. `length` is the list's length after an `append`, or as seen by a read. */
export interface ListCall {
  kind: 'append' | 'read'
  /** The word that an `append` adds. */
  word: string
  start: number
  end: number
  /** Null if the outcome is unknown. */
  length: number | null
  /** The words that a read returned. */
  words: readonly string[]
}

/**
 * Checks the calls on a list against its `final` contents, which give the order of all appends. Returns the violation,
 * or null.
 */
export function checkList(calls: readonly ListCall[], final: readonly string[]): string | null {
  const places = new Map<string, number>()
  for (const [at, word] of final.entries()) {
    if (places.has(word)) return `"${word}" is there twice`
    places.set(word, at + 1)
  }
  /** For each call, the list's length before and after it took effect. */
  const seen: { before: number; after: number; start: number; end: number; name: string }[] = []
  for (const { kind, word, start, end, length, words } of calls) {
    if (kind === 'read') {
      if (length === null) continue
      for (const [at, each] of words.entries()) {
        if (final[at] !== each) return `a read found "${each}" at ${at + 1}, where "${final[at]}" is`
      }
      seen.push({ before: words.length, after: words.length, start, end, name: `a read of ${words.length} words` })
      continue
    }
    const place = places.get(word)
    if (place === undefined) {
      if (end !== Number.POSITIVE_INFINITY) return `"${word}" was acknowledged and is lost`
      continue
    }
    if (length !== null && length !== place) return `"${word}" was answered with place ${length} and stands at ${place}`
    seen.push({ before: place - 1, after: place, start, end, name: `"${word}"` })
  }
  return checkOrder(seen)
}

/** Checks that a call that started after another one returned saw at least as many words. */
function checkOrder(
  seen: readonly { before: number; after: number; start: number; end: number; name: string }[],
): string | null {
  const begins = seen.toSorted((a, b) => a.start - b.start)
  const ends = seen.filter(({ end }) => end !== Number.POSITIVE_INFINITY).sort((a, b) => a.end - b.end)
  let most = { after: 0, name: '' }
  let at = 0
  for (const each of begins) {
    while (at < ends.length && ends[at]!.end < each.start) {
      if (ends[at]!.after > most.after) most = ends[at]!
      at++
    }
    if (each.before < most.after) return `${each.name} was asked after the answer to ${most.name}, and did not see it`
  }
  return null
}
