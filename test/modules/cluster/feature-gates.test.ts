import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { BASELINE_GATES } from '../../../src/cluster/baseline-gates.ts'
import { FEATURE_GATES } from '../../../src/cluster/feature-gates.ts'
import { type GateRelease, gatesOfRelease } from '../../support/released-gates.ts'

// The digests are of the sorted names that each release's commit declares.
test.each<[GateRelease, string, number, string]>([
  ['0.1.0', 'a8d99db', 1, '422940d8a05f'],
  ['0.2.0-early', '50485092', 8, 'd3f542e873ee'],
  ['0.2.0-late', 'fa4c17ad', 16, 'f85962bfe9ee'],
  ['0.3.0', '68417114', 30, 'be749b77cf38'],
  ['0.4.0', 'd8d05977', 48, '6166d21574bb'],
  ['0.5.0', 'ed383d02', 58, '1f339cdd1636'],
  ['0.6.0', 'b25156fe', 62, 'e8f3d297f010'],
  ['0.7.0', '6a84a155', 69, 'af7763535141'],
  ['0.8.0', '5243c3a9', 70, '4893c182c920'],
])('the gates of %s are those of commit %s: a new gate belongs to the next release', (release, _, count, digest) => {
  const gates = gatesOfRelease(release).sort()
  expect(gates).toHaveLength(count)
  expect(createHash('sha256').update(gates.join(' ')).digest('hex').slice(0, 12)).toBe(digest)
})

test('the baseline has the gates of all earlier releases', () => {
  expect(BASELINE_GATES).toEqual(gatesOfRelease('0.8.0'))
})

test('docs/reference/feature-gates.md lists the gates of this release', () => {
  const page = readFileSync('docs/reference/feature-gates.md', 'utf8')
  const own = Object.keys(FEATURE_GATES)
  expect(page.match(/(?<=^\| `)[^|]+(?=` \|)/gm)!.sort()).toEqual(own.sort())
})
