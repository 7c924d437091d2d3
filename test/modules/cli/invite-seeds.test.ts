import { expect, test } from 'vitest'
import { addOwnSeeds, withSeeds } from '../../../src/cli/invite/own-seeds.ts'
import { byName } from '../../../src/cli/invite/seed-names.ts'

test.each([
  [
    'cluster: # mine\n    # why\n    port:   007\n',
    'cluster: # mine\n    seeds: [ "b:1" ]\n    # why\n    port:   007\n',
  ],
  [`cluster:\n  seeds: [\${A}] # mine\n`, `cluster:\n  seeds: [\${A}, "b:1"] # mine\n`],
  ['cluster:\r\n  seeds:\r\n  - a:1 # mine\r\n', 'cluster:\r\n  seeds:\r\n  - a:1 # mine\r\n  - "b:1"\r\n'],
  ['cluster: { seeds: [] }', 'cluster: { seeds: ["b:1"] }'],
  ['cluster: { port: 1 }', 'cluster: { "seeds": [ "b:1" ], port: 1 }'],
  ['{}', '{"cluster": { "seeds": [ "b:1" ] }}'],
  ['# mine', '# mine\ncluster:\n  seeds: [ "b:1" ]\n'],
  [`cluster:\n  seeds: \${SEEDS}\n`, null],
  ['cluster:\n  seeds: &all [a]\nnode:\n  tags: *all\n', null],
])('a seed is added to %j, and nothing else changes', (before, after) => {
  expect(withSeeds(before, ['b:1'])).toBe(after)
})

test.each([
  [null, 'default', 'no configuration file'],
  ['missing/flockmq.yml', '--set', 'a flag or a variable'],
  ['missing/flockmq.yml', 'file', 'cannot write'],
])('a warning names the seeds to add if the file is %s and the seeds come from %s', (file, source, cause) => {
  expect(addOwnSeeds(file, source, ['b:1'])).toMatch(new RegExp(`${cause}.*Add b:1 to this node's cluster.seeds`))
})

test("a name replaces a node's addresses only if it resolves to one of them", async () => {
  const names = [
    { name: 'alpha', addresses: ['192.0.2.1:1', '[2001:db8::1]:1'] },
    { name: 'elsewhere', addresses: ['192.0.2.2:1'] },
    { name: 'unknown', addresses: ['192.0.2.3:1'] },
  ]
  const resolve = async (name: string) => (name === 'unknown' ? Promise.reject(new Error(name)) : ['2001:db8::1'])
  const seeds = names.flatMap(({ addresses }) => addresses)
  expect(await byName(seeds, names, resolve)).toEqual(['alpha:1', '192.0.2.2:1', '192.0.2.3:1'])
})
