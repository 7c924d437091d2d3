import { expect, test } from 'vitest'
import { findLosses, type Outcome } from './losses.ts'

function outcomeOf({ total = 1_000, newest = 100, timely = [400, 400], disconnects = 1, unfinished = 3 }): Outcome {
  return { total, newest, unfinished, consumers: timely.map((each) => ({ timely: each, disconnects, heldMax: 0 })) }
}

test.each<[Parameters<typeof outcomeOf>[0], string[]]>([
  [{ total: 2_000, disconnects: 0 }, []],
  [{ total: 900, newest: 68 }, []],
  [{ total: 899 }, ['total']],
  [{ newest: 67 }, ['newest']],
  [{ timely: [450, 100] }, ['c1 timely']],
  [{ timely: [700, 100] }, ['c1 timely, shifted']],
  [{ unfinished: 5 }, []],
  [{ unfinished: 6 }, ['unfinished']],
  [{ disconnects: 2 }, ['c0 disconnects', 'c1 disconnects']],
])('a build with %j has the losses %j', (changes, expected) => {
  const losses = findLosses(outcomeOf(changes), outcomeOf({}))
  expect(losses.map(({ measure, isShifted }) => (isShifted ? `${measure}, shifted` : measure))).toEqual(expected)
})
