import { expect, test } from 'vitest'
import { inspectFlags } from '../../../../src/command/load-config.ts'
import { type LoginFacts, loginObstacles } from '../../../../src/features/users/cli/login-obstacles.ts'

const configOf = (auth: string, ...listeners: string[]) =>
  inspectFlags({ set: [`plugins.auth=${auth}`, ...listeners.map((each) => `mqtt.listeners.${each}`)] }).config

test.for<[string, Partial<LoginFacts>, RegExp?]>([
  ['stored users', { active: true, state: 'active', config: configOf('builtin') }],
  ['a disabled listener', { config: configOf('builtin', 'ws.auth=jwt', 'ws.enabled=false') }],
  ['the default tenant', { tenantFromUser: false }],
  ['a users file', { active: false, config: configOf('file') }, /cannot log in.* is "file".*flockmq passwd/],
  ['no authentication', { active: false, config: configOf('none') }, /no password is checked/],
  ['an unknown provider', { active: false }, /cannot log in.* is not "builtin"/],
  ['two providers', { active: true, config: configOf('jwt', 'ws.auth=builtin') }, /listener "tcp".* is "jwt"/],
  ['a disabled user', { disabled: true }, /users enable/],
  ['a suspended tenant', { state: 'suspended' }, /tenants resume default/],
  ['a tenant that no login can name', { tenant: 'acme', tenantFromUser: false }, /tenantFromUser is false/],
])('names what keeps a user from logging in, with %s', ([, facts, expected]) => {
  expect(loginObstacles({ tenant: 'default', ...facts })).toEqual(expected ? [expect.stringMatching(expected)] : [])
})
