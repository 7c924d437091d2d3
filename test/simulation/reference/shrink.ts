/** Makes a failing program as short and plain as it can be while it still fails. */
import type { Settings } from './model/session.ts'
import { DEFAULTS, type Fields, type Program, type Step } from './program.ts'

/** Takes the first smaller value that still fails, until there is none. It continues where it was, to save trials. */
export async function shrink<T>(
  value: T,
  smaller: (value: T) => T[],
  fails: (value: T) => Promise<boolean>,
): Promise<T> {
  let best = value
  for (let at = 0, misses = 0; misses < smaller(best).length;) {
    const candidates = smaller(best)
    const candidate = candidates[at % candidates.length]!
    if (await fails(candidate)) [best, at, misses] = [candidate, at % candidates.length, 0]
    else [at, misses] = [(at % candidates.length) + 1, misses + 1]
  }
  return best
}

/** Returns the list without one of its halves, then without one of its quarters, and so on. */
export function withoutParts<T>(items: readonly T[]): T[][] {
  const lists: T[][] = []
  for (let size = Math.ceil(items.length / 2); size > 0; size = size === 1 ? 0 : Math.ceil(size / 2))
    for (let at = 0; at < items.length; at += size) lists.push(items.toSpliced(at, size))
  return lists
}

/** Every list of steps is a program, because a client connects by itself when it needs to. */
export function shorterPrograms({ settings, steps }: Program): Program[] {
  const actors = [...new Set(steps.map(({ who }) => who))]
  const lists = [...actors.map((actor) => steps.filter(({ who }) => who !== actor)), ...withoutParts(steps)]
  return [
    ...Object.keys(settings).map((name) => ({ settings: without(settings, name as keyof Settings), steps })),
    ...lists.map((shorter) => ({ settings, steps: shorter })),
  ]
}

export function plainerPrograms(program: Program): Program[] {
  const { settings, steps } = program
  const plainer = steps.flatMap((step, i) =>
    plainerSteps(step).map((each) => ({ settings, steps: steps.with(i, each) })),
  )
  return [...plainer, ...shorterPrograms(program)]
}

function plainerSteps(step: Step): Step[] {
  const names = (Object.keys(DEFAULTS) as (keyof Fields)[]).filter(
    (name) => (step[name] ?? DEFAULTS[name]) !== DEFAULTS[name],
  )
  const { count = 1, topic = '', qos, wait } = step
  const topics = topic.split(',')
  return [
    ...names.filter((name) => name !== 'topic').map((name) => without(step, name)),
    ...(count > 2 ? [{ ...step, count: Math.ceil(count / 2) }] : []),
    ...(topics.length > 1 ? topics.map((_, i) => ({ ...step, topic: topics.toSpliced(i, 1).join() })) : []),
    ...(qos === 2 ? [{ ...step, qos: 1 } as const] : []),
    ...(wait === 'no' ? [{ ...step, wait: 'self' } as const] : []),
  ]
}

function without<T extends object>(fields: T, name: keyof T): T {
  return Object.fromEntries(Object.entries(fields).filter(([key]) => key !== name)) as T
}
