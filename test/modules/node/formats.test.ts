import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { identityOf, metadataOf, type NodeIdentity } from '../../../src/cluster/member-metadata.ts'
import { decodeMetadata, encodeMetadata } from '../../../src/cluster/overlay/metadata.ts'
import type { Address } from '../../../src/cluster/underlay/index.ts'
import { openDataDirectory } from '../../../src/data-dir/data-dir.ts'
import { StoredIncarnations } from '../../../src/data-dir/incarnations.ts'
import { emptyRecord, readRecord, writeRecord } from '../../../src/data-dir/node-record.ts'
import type { NodeId, TenantId } from '../../../src/domain/ids.ts'
import { decodeRule, encodeRule } from '../../../src/features/traffic/records.ts'
import * as reportCodec from '../../../src/kv/controller/store-report-codec.ts'
import type { TrafficRule } from '../../../src/rpc/index.ts'
import type { ServiceInstance } from '../../../src/rpc/registry/contract.ts'
import * as registry from '../../../src/rpc/registry/overlay-registry.ts'
import { decodeSettings, encodeSettings } from '../../../src/runtime/settings/tenant-records.ts'
import { decodeTimelineRecord, encodeTimelineRecord } from '../../../src/runtime/timeline-keeper.ts'
import { decodeUsageMessage, encodeUsageMessage } from '../../../src/tenant/quota/usage-messages.ts'
import { frozen } from '../../support/formats.ts'

const key = Buffer.from('k')

// --- between nodes

frozen<reportCodec.RangeLeaderReport>(
  'range report of a leader',
  { encode: reportCodec.encodeRangeReport, decode: reportCodec.decodeRangeReport },
  {
    range: [
      {
        descriptor: {
          id: 'r1',
          service: 'dist',
          epoch: { version: 2, confVersion: 3 },
          start: key,
          end: undefined,
          replicas: [{ store: 'h1', replica: 1, role: 'voter' }],
        },
        term: 300,
        sizeBytes: 2 ** 40,
        writeLoad: 5,
        queryLoad: 6,
        splitHint: key,
        middleKey: key,
        busy: true,
        lag: { h2: 300 },
      },
      '01140272310464697374020301016b00010268310101ac028080808080200506016b016b0101026832ac02',
    ],
  },
)
const store = { freeBytes: 2 ** 40, diskBytes: 2 ** 41, full: true, draining: true }
frozen<reportCodec.StoreStateReport>(
  'store report',
  { encode: reportCodec.encodeStoreReport, decode: reportCodec.decodeStoreReport },
  {
    store: [store, '0180808080802003808080808040'],
    'with pressure': [{ ...store, pressure: { cpuPercent: 90, storm: true } }, '01808080808020038080808080405a01'],
  },
)
frozen<reportCodec.StoreStateReport>(
  'store report of an older version, without the disk size',
  { encode: null, decode: reportCodec.decodeStoreReport },
  { store: [{ ...store, diskBytes: 0 }, '01 8080808080 20 03'] },
)
frozen<NodeIdentity>(
  'member metadata',
  {
    encode: (identity) => encodeMetadata(metadataOf(identity)),
    decode: (bytes) => {
      const host = { id: 'h1' as NodeId, incarnation: 1, generation: 1, address: '10.0.0.1:7946' as Address }
      return identityOf({ ...host, metadata: decodeMetadata(bytes)! })
    },
  },
  {
    node: [
      { name: 'n1', version: '0.1.0', zone: 'z', roles: ['mqtt', 'dist'], rpc: '7947' },
      '046e616d65026e310776657273696f6e05302e312e30047a6f6e65017a05726f6c6573096d7174742c64697374037270630437393437',
    ],
  },
)
frozen<ServiceInstance>(
  'service instance',
  {
    encode: (instance) => encodeMetadata(registry.metadataOf(instance)),
    decode: (bytes) => registry.instanceOf('mqtt', 'h1' as NodeId, '10.0.0.1:7947', decodeMetadata(bytes)!),
  },
  {
    service: [
      {
        service: 'mqtt',
        id: 'h1.2',
        node: 'h1' as NodeId,
        address: '10.0.0.1:7947',
        version: '0.1.0',
        tags: ['a', 'b'],
        reference: 'r',
        weight: 2,
        draining: true,
        load: 0.5,
      },
      '0269640468312e320776657273696f6e05302e312e30047461677303610a62097265666572656e6365017206776569676874013208647261696e696e670474727565046c6f616403302e35',
    ],
  },
)
const report = { t1: { connections: 300 } }
frozen(
  'tenant usage',
  { encode: encodeUsageMessage, decode: decodeUsageMessage },
  {
    numbered: [
      { series: '2.1', sequence: 0, complete: true, report },
      '{"series":"2.1","sequence":0,"complete":true,"report":{"t1":{"connections":300}}}',
    ],
    query: [{ query: '2.1', tenant: 't1' as TenantId, clientId: 'c' }, '{"query":"2.1","tenant":"t1","clientId":"c"}'],
    response: [{ response: '2.1', user: 'u' }, '{"response":"2.1","user":"u"}'],
    resend: [{ resend: '2.1' }, '{"resend":"2.1"}'],
  },
)

// --- in the metadata range

frozen(
  'settings of a tenant',
  { encode: (settings) => encodeSettings(settings)!, decode: (value) => decodeSettings({ value }).settings },
  { settings: [{ durability: 'quorum-mem' as const }, '{"durability":"quorum-mem"}'] },
)
frozen<TrafficRule>(
  'a traffic rule',
  { encode: encodeRule, decode: (value) => decodeRule({ section: 'traffic', name: 'a/', value, version: 1 }) },
  { rule: [{ prefix: 'a/', tag: 'red', otherwise: 'none' }, '{"tag":"red","otherwise":"none"}'] },
)

// --- in the data directory

test('the files of a data directory keep the format that other builds read', () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-formats-'))
  const { hostId, lock } = openDataDirectory(folder)
  lock.release()
  const written = JSON.parse(readFileSync(join(folder, 'flockmq.json'), 'utf8'))
  expect(written).toEqual({ format: 1, hostId, createdAt: expect.stringMatching(/^\d{4}-.*Z$/) })

  writeFileSync(join(folder, 'flockmq.json'), '{"format":1,"hostId":"h1","createdAt":"2026-01-02T03:04:05.678Z"}')
  writeFileSync(join(folder, 'incarnation'), '300\n')
  const opened = openDataDirectory(folder)
  expect(opened.hostId).toBe('h1')
  opened.lock.release()
  expect(new StoredIncarnations(folder).next()).toBe(301)
  expect(readFileSync(join(folder, 'incarnation'), 'utf8')).toBe('301\n')
  rmSync(folder, { recursive: true })
})

test('the node record keeps its format', async () => {
  const folder = mkdtempSync(join(tmpdir(), 'flockmq-formats-'))
  const record = { ...emptyRecord(), identity: 'i', leaseIncarnation: 3, batch: 7, lastCopies: ['inbox'] }
  await writeRecord(folder, record)
  expect(readFileSync(join(folder, 'node.json'), 'utf8')).toBe(
    '{"format":1,"checksum":541240549,"record":{"identity":"i","membership":null,"leaseIncarnation":3,"generations":[],"peerStarts":{},"batch":7,"lastCopies":["inbox"],"heirs":{},"hasReplicated":false,"uncleanStarts":0,"phase":"sound","isWitness":false,"findings":[],"counts":{}}}\n',
  )
  expect(readRecord(folder)).toEqual(record)
  rmSync(folder, { recursive: true })
})

const timeline = [
  { fromMs: 0, civilMs: 0, rate: 1_000, rank: 0 },
  { fromMs: 5, civilMs: 9, rate: 1_000, rank: 4 },
]
frozen(
  'the record of the timeline',
  { encode: encodeTimelineRecord, decode: decodeTimelineRecord },
  {
    outage: [
      { rank: 4, timeline },
      '7b2272616e6b223a342c2274696d656c696e65223a5b5b302c302c313030302c305d2c5b352c392c313030302c345d5d7d',
    ],
  },
)
