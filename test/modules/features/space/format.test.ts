import { expect, test } from 'vitest'
import { spaceRemedy } from '../../../../src/domain/space-ceiling.ts'
import { formatSpace } from '../../../../src/features/space/cli/format.ts'

test('the commands show the time that is left, and nothing without a forecast', () => {
  expect(formatSpace({ shortInSeconds: null, node: null, ceilings: [] }, '> ')).toBe('')
  expect(formatSpace({ shortInSeconds: 273_600, node: 'n2', ceilings: [] }, '> ')).toBe(
    '> disk space will be short on n2 in 3d4h, if the data grows as in the last hour\n',
  )
})

test('the commands name what is stopped, and the remedy', () => {
  const largest = { kind: 'session', name: "old 'test'", bytes: 2 ** 30 } as const
  const ceilings = [{ tenant: 'default', bytes: 0, largest, remedy: spaceRemedy('default', largest) }]
  expect(formatSpace({ shortInSeconds: 0, node: null, ceilings }, '').split('\n')).toEqual([
    'disk space is short: delete data, or enlarge the disk',
    expect.stringMatching(
      /^in tenant default, all queues and streams refuse publishers\. The largest is .* with 1(\.0)? GiB: /,
    ),
    '',
  ])
  expect(ceilings[0]!.remedy).toContain("`flockmq sessions end 'old '\\''test'\\'''`")
})

test.each([
  ['$connector/archive', 'connectors dead-letters delete archive --all --tenant acme'],
  ['$rule/split', 'rules dead-letters delete split --all --tenant acme'],
  ['$delayed', 'delayed dead-letters delete --all --tenant acme'],
])('the remedy for the dead letters %s', (name, command) => {
  expect(spaceRemedy('acme', { kind: 'dead-letters', name })).toContain(`\`flockmq ${command}\``)
})
