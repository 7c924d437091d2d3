import { expect, test } from 'vitest'
import { claimAt, namesAt, textAt } from '../../../src/auth/jwt/claim-path.ts'

const CLAIMS = {
  sub: 42,
  group: 'Plant operators',
  realm_access: { roles: ['viewer', 7, 'operator'] },
  resource_access: { app: {}, 'app.example.org': { roles: ['admin'] } },
  'https://example.org/roles': ['auditor'],
  'https://example.org/app': { plan: 'gold' },
  'a.b': 'whole',
  a: { b: 'nested' },
}

test.each([
  ['group', ['Plant operators']],
  ['realm_access.roles', ['viewer', 'operator']],
  ['resource_access.app.example.org.roles', ['admin']],
  ['https://example.org/roles', ['auditor']],
  ['https://example.org/app.plan', ['gold']],
  ['a.b', ['whole']],
  ['realm_access', []],
])('reads the names at %s', (path, names) => {
  expect(namesAt(CLAIMS, path)).toEqual(names)
})

test.each(['', '.', 'a.', '.a', 'roles', 'group.length', 'constructor', 'a.__proto__'])(
  'finds nothing at "%s"',
  (path) => {
    expect(claimAt(CLAIMS, path)).toBeUndefined()
  },
)

test('reads a number as text, but no list', () => {
  expect([textAt(CLAIMS, 'sub'), textAt(CLAIMS, 'realm_access.roles')]).toEqual(['42', null])
})
