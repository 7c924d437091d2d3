import { expect, test } from 'vitest'
import { postgresProblems } from '../../../src/postgres-client/postgres.ts'

const TLS = { ca: null, cert: null, key: null, serverName: null, verify: true }

test.each([
  'postgres://u@db/d',
  'postgres://u@db/d?sslmode=prefer',
  'postgres://u@db/d?sslmode=require&sslmode=prefer',
  'postgresql://u:p%40%2F@[::1]:6432/d?sslmode=verify-full&application_name=a',
  'postgres://u:p@ss@db_1.example/d',
  'postgresql://u:p@db/d?sslmode=require&channel_binding=require&options=endpoint%3Dep-1',
  'postgres://u.ref:p@db:6543/d?pgbouncer=true&connection_limit=1&supa=base-pooler.x&schema=public',
  'postgres://u%40server:p@db/d?ssl=true&connect_timeout=10&ApplicationName=a&prepareThreshold=0',
  'postgres://u@db/d?sslrootcert=system&gssencmode=disable&target_session_attrs=any',
])('%s is valid', (url) => {
  expect(postgresProblems({ url, password: null, tls: TLS })).toEqual([])
})

test.each([
  ['mysql://u:hunter2@db/d', 'must have the form'],
  ['host=db password=hunter2', 'must have the form'],
  ['postgres://u:12/hunter2@db/d', 'percent-encoded'],
  ['postgres://u:12?hunter2@db/d', 'percent-encoded'],
  ['postgres://u:hunter2%@db/d', 'percent-encoded'],
  ['postgres://u%00options:hunter2@db/d', 'percent-encoded'],
  ['postgres://u:hunter2@a,b/d', 'one host'],
  ['postgres:///d', 'one host'],
  ['postgres://db/d', 'a user'],
  ['postgres://u:hunter2@db', 'a database'],
  ['postgres://u@db/d?password=hunter2', 'parameter password'],
  ['postgres://u@db/d?hunter2', 'NAME=VALUE'],
  ['postgres://db/d?user=u&password=hunter2', 'parameter user'],
  ['jdbc:postgresql://db/d?user=u&password=hunter2', 'jdbc:'],
  ['postgres://u@db/d?sslrootcert=hunter2.pem', 'sslrootcert=system; certificate files belong in tls.ca'],
  ['postgres://u@db/d?schema=hunter2', 'SCHEMA.TABLE'],
  ['postgres://u@db/d?replication=hunter2', 'parameter replication, which is not supported; remove it'],
  ['postgres://u@db/d?constructor=hunter2', 'parameter constructor'],
  ['postgres://u@db/d?channel_binding=hunter2', 'as channel_binding'],
  ['postgres://u@db/d?channel_binding=require&sslmode=disable', 'needs TLS'],
  ['postgres://u@db/d?sslmode=allow', 'as sslmode'],
  ['postgres://u@db/d?sslmode=disable', 'tls options are set'],
])('%s is refused without quoting it', (url, cause) => {
  const problems = postgresProblems({ url, password: null, tls: { ...TLS, ca: 'ca.pem' } })
  expect(problems).toEqual([{ key: 'url', problem: expect.stringContaining(cause) }])
  expect(problems[0]!.problem).not.toContain('hunter2')
})
