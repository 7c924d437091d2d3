import { expect, test } from 'vitest'
import { parseDefinition } from '../../../../src/features/connectors/cli/file.ts'

const parse = (text: string) => parseDefinition(text, 'hook.yml', 'hook', { SECRET: 'planted' })
const reference = (name: string) => `\${${name}}`

test.each([
  ['the keys alone', 'type: http\nurl: u'],
  ['JSON with tabs', '{\n\t"type": "http",\n\t"url": "u"\n}'],
  ['a named entry', 'hook: { type: http, url: u }'],
  ['a configuration file', `api: { token: ${reference('UNSET')} }\nconnectors:\n  hook: { type: http, url: u }`],
  ['the output of show --json', '{"name":"hook","type":"http","definition":{"type":"http","url":"u"}}'],
])('reads %s', (_, text) => {
  expect(parse(text)).toEqual({ type: 'http', url: 'u' })
})

test('expands references, and keeps the digits of a password', () => {
  expect(parse(`type: mqtt\nheaders: [${reference('SECRET')}]\npassword: 007`)).toEqual({
    type: 'mqtt',
    headers: ['planted'],
    password: '007',
  })
})

test.each([
  ['', /no connector definition found/],
  ['connectors: { other: { type: http } }', /under connectors.hook/],
  ['type: http\npassword: "planted', /hook.yml:2: not valid YAML/],
  [`type: http\npassword: planted${reference('UNSET')}`, /hook.yml:2: the environment variable UNSET is not set/],
  ['type: http\npassword: 12e3', /hook.yml:2: .* put it in quotes/],
  ['type: http\nout: &a [*a]', /nested more than 16 deep/],
])('refuses %j with the cause, and quotes no value', (text, cause) => {
  expect(() => parse(text)).toThrow(cause)
  expect(() => parse(text)).not.toThrow(/planted/)
})
