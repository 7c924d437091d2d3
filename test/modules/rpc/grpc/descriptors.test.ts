import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { CHANNEL } from '../../../../src/rpc/channels.ts'
import { describeFiles } from '../../../../src/rpc/grpc/descriptors.ts'
import { BASE_SERVICES } from '../../../../src/rpc/node.ts'
import { TYPE } from '../../../../src/rpc/peers/message.ts'

/** These tests keep link.proto, which people and tools read, consistent with the code. */
const text = readFileSync('proto/flockmq/link.proto', 'utf8')

/** Returns the values of an enum, each with the comment above it joined into one line. */
function valuesOf(name: string): { name: string; number: number; comment: string }[] {
  const body = new RegExp(`^enum ${name} \\{\n([^}]*)\\}`, 'm').exec(text)![1]!
  return [...body.matchAll(/((?: +\/\/.*\n)*) +(\w+) = (\d+);/g)].map(([, comment, value, number]) => {
    return { name: value!, number: Number(number), comment: comment!.replaceAll(/^ +\/\/ ?/gm, '').trim() }
  })
}

const wireName = (prefix: string, name: string) => `${prefix}_${name.replaceAll(/[A-Z]/g, '_$&').toUpperCase()}`

test.each([
  ['Channel', 'CHANNEL', CHANNEL],
  ['Type', 'TYPE', TYPE],
] as const)('the numbers of %s match the code', (name, prefix, numbers) => {
  const expected = Object.entries(numbers).map(([key, number]) => [wireName(prefix, key), number])
  const protoValues = valuesOf(name).map((value) => [value.name, value.number])
  expect(protoValues[0]).toEqual([`${prefix}_UNSPECIFIED`, 0])
  expect(protoValues.slice(1)).toEqual(expected.sort(([, a], [, b]) => Number(a) - Number(b)))
})

test("each channel's comment matches its declaration: call style, link kind and codec file", () => {
  const sources = readdirSync('src', { recursive: true, encoding: 'utf8' })
    .filter((file) => file.endsWith('.ts'))
    .map((file) => `src/${file}`)
  const declared = new Map(sources.flatMap((file) => declarationsIn(file)))
  const protoValues = valuesOf('Channel').slice(1)
  for (const { name, comment } of protoValues) {
    const channel = declared.get(name)
    const is = /^(\w+), (\w+), (\w+): .* (src\/\S+\.ts)$/.exec(comment)
    if (channel === undefined) expect(comment).toMatch(/^Reserved for \w+ and unused\.$/)
    else {
      const { service, type, kind } = channel
      expect([name, is?.[1], is?.[2], is?.[3]]).toEqual([name, service, type, kind])
      expect(is![4]!.startsWith(`src/${service}/`)).toBe(true)
      expect(existsSync(is![4]!)).toBe(true)
    }
  }
  expect(protoValues.filter(({ name }) => declared.has(name))).toHaveLength(declared.size)
})

test('gRPC reflection serves the enums', () => {
  const files = describeFiles(BASE_SERVICES.values())
  const services = [...BASE_SERVICES.keys()]
  expect(files.flatMap(({ symbols }) => symbols.filter((symbol) => services.includes(symbol)))).toEqual(services)
  const link = files.find(({ symbols }) => symbols.includes('flockmq.link.v1.Link'))!
  expect(link.symbols).toEqual(expect.arrayContaining(['flockmq.link.v1.Channel', 'flockmq.link.v1.Type']))
  expect(link.descriptor.includes('CHANNEL_INBOX_FEED')).toBe(true)
})

function declarationsIn(file: string): [string, { service: string; type: string; kind: string }][] {
  const found = readFileSync(file, 'utf8').matchAll(
    /type: '(\w+)',\s+number: CHANNEL\.(\w+),\s+name: '[\w-]+',\s+kind: '(\w+)'/g,
  )
  const service = file.split('/')[1]!
  return [...found].map(([, type, name, kind]) => [wireName('CHANNEL', name!), { service, type: type!, kind: kind! }])
}
