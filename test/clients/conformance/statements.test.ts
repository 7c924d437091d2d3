/** Checks that every normative statement is covered and that docs/reference/conformance.md is current. */
import { expect, test } from 'vitest'
import { knownTags, listTests, render, tagsOf } from './coverage.ts'
import { REASONS, STATEMENTS } from './statements.ts'

const DIRECTORY = 'test/clients/conformance'
const tests = listTests(DIRECTORY)
const tagged = new Set(tests.flatMap(({ title }) => tagsOf(title)))

test('every statement has a test or a reason, and not both', () => {
  expect(STATEMENTS.map(({ id }) => id).filter((id) => tagged.has(id) === id in REASONS)).toEqual([])
  expect(new Set(STATEMENTS.map(({ id }) => id)).size).toBe(STATEMENTS.length)
})

test('all statements of MQTT 5.0 and MQTT 3.1.1 are listed', () => {
  const old = STATEMENTS.filter(({ id }) => id.startsWith('v3:'))
  expect({ five: STATEMENTS.length - old.length, three: old.length }).toEqual({ five: 251, three: 137 })
})

test('every reason belongs to an existing statement', () => {
  const ids = new Set(STATEMENTS.map(({ id }) => id))
  expect(Object.keys(REASONS).filter((id) => !ids.has(id))).toEqual([])
})

test('the common broker mistakes and the Paho scenarios are covered', () => {
  expect([...knownTags()].filter((tag) => !tagged.has(tag) && !(tag in REASONS))).toEqual([])
})

test('test titles are unique and use only known tags', () => {
  const known = knownTags()
  const brackets = tests.flatMap(({ title }) => [...title.matchAll(/\[([^\]]*)\]/g)].map(([, tag]) => tag!))
  expect(brackets.filter((tag) => !known.has(tag))).toEqual([])
  const titles = tests.map(({ title }) => title)
  expect(titles.filter((title, index) => titles.indexOf(title) !== index)).toEqual([])
})

test('docs/reference/conformance.md is current', async () => {
  await expect(render(tests)).toMatchFileSnapshot('../../../docs/reference/conformance.md')
})
