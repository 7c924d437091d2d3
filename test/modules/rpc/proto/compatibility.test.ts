import protobuf from 'protobufjs'
import { expect, test } from 'vitest'
import { protoDirectory } from '../../../../src/base/io/package-root.ts'
import { brokenDeclarations, declarationsIn, declarationsOf, readBaseline } from './baseline.ts'

test('the .proto files keep every declaration of the baseline', () => {
  const baseline = readBaseline()
  expect(baseline).not.toEqual([])
  expect(brokenDeclarations(baseline, declarationsIn(protoDirectory()))).toEqual([])
})

const SAMPLE = `syntax = "proto3"; package shop.v1;
  service Shop { rpc Get(Query) returns (Item); rpc Watch(Query) returns (stream Item); }
  enum Size { SMALL = 0; LARGE = 1; }
  message Query { string name = 1; optional uint32 limit = 2; oneof by { string id = 3; string code = 4; } }
  message Item { repeated string tags = 1; map<string, Size> sizes = 2; Part part = 3; message Part { int32 n = 1; } }`

function brokenBy(before: string, after: string): string[] {
  expect(SAMPLE).toContain(before)
  const parse = (text: string) => {
    const { root } = protobuf.parse(text, { keepCase: true })
    root.resolveAll()
    return declarationsOf(root)
  }
  return brokenDeclarations(parse(SAMPLE), parse(SAMPLE.replace(before, after)))
}

test.each([
  ['a removed field', 'string name = 1;', ''],
  ['a renumbered field', 'name = 1', 'name = 9'],
  ['a renamed field', 'name = 1', 'title = 1'],
  ['another field type', 'string name', 'bytes name'],
  ['another type in a nested message', 'int32 n', 'sint32 n'],
  ['another message type', 'Part part', 'Query part'],
  ['a field that is no longer optional', 'optional uint32', 'uint32'],
  ['a field that is no longer repeated', 'repeated string', 'string'],
  ['a field that leaves its oneof', 'string code = 4; }', '} string code = 4;'],
  ['another map key', 'map<string', 'map<int32'],
  ['a removed enum value', 'LARGE = 1;', ''],
  ['a renumbered enum value', 'LARGE = 1', 'LARGE = 2'],
  ['a removed method', 'rpc Get(Query) returns (Item);', ''],
  ['another request type', 'Get(Query)', 'Get(Item)'],
  ['a stream that becomes unary', 'stream Item', 'Item'],
  ['a renamed service', 'service Shop', 'service Store'],
  ['a renamed package', 'shop.v1', 'shop.v2'],
])('%s is incompatible', (_change, before, after) => {
  expect(brokenBy(before, after)).not.toEqual([])
})

test.each([
  ['a new field', 'string name = 1;', 'string name = 1; bool all = 5;'],
  ['a new member of a oneof', 'string id = 3;', 'string id = 3; string tag = 5;'],
  ['a new enum value', 'LARGE = 1;', 'LARGE = 1; HUGE = 2;'],
  ['a new method', 'rpc Get', 'rpc Put(Item) returns (Item); rpc Get'],
  ['a new message', 'enum Size', 'message Other { string a = 1; } enum Size'],
  ['a comment', 'enum Size', '/* Sizes. */ enum Size'],
])('%s is compatible', (_change, before, after) => {
  expect(brokenBy(before, after)).toEqual([])
})
