import { BrokerError } from '../../base/errors.ts'
import { isDeclared } from '../../kv/catalog/kind.ts'
import { decodeRecord, STREAM_KIND, STREAMS_SECTION } from '../../stream/catalog/records.ts'
import { StreamNode } from '../../stream/node.ts'
import { nameStreamRecord, reconcileStreams } from '../../stream/store/reconcile.ts'
import { AREA, parseKey } from '../../stream/store/schema.ts'
import type { FeatureConfiguration, FeatureDescriptor, RunningFeature } from '../descriptor.ts'
import type { TenantData } from '../tenant/deletion/tenant-data.ts'
import { StreamAdmin } from './admin.ts'
import { STREAM_BACKUP } from './backup/index.ts'
import { barRestoringStreams } from './backup/restore.ts'
import { FieldQueries } from './field-queries.ts'
import { StreamHistory } from './history.ts'
import { restoreStreams } from './mend.ts'
import { ReaderSearch } from './reader-search.ts'
import { STREAM_READERS_SERVICE, streamReadersServer } from './readers-rpc.ts'
import { StreamReceiver } from './receiver.ts'
import { streamRoutes } from './routes.ts'
import { STREAM_SALVAGE } from './salvage.ts'

export const streamFeature = {
  keySpace: {
    name: 'stream',
    nameRecord: nameStreamRecord,
    salvage: STREAM_SALVAGE,
    reconcile: reconcileStreams,
    restore: restoreStreams,
    isUserData: (key) => parseKey(key).rest[0] === AREA.segments,
  },
  sections: [{ name: STREAMS_SECTION, isConfigured: (value) => isDeclared(decodeRecord(value)) }],
  catalog: STREAM_KIND,
  backup: STREAM_BACKUP,
  open(context) {
    const { ranges, ledIds, inbox, clock, log } = context
    const streams = new StreamNode({
      ...context,
      space: ranges.keySpace('stream'),
      led: () => ledIds('stream'),
    })
    const { store, catalog } = streams
    const { meter } = catalog
    context.rangeBytes.set('stream', streams.bytes)
    barRestoringStreams(catalog, context.barriers)
    return {
      parts: { streams },
      receivers: [new StreamReceiver(context, catalog.recorder)],
      usage: {
        changes: () => meter.changes(),
        of: (tenant) => ({ streamBytes: meter.bytesOf(tenant) }),
        watch: (listener) => meter.watch(listener),
      },
      tenantData: tenantRecords(streams),
      start: () => streams.start(),
      configuration: configurationOf(streams),
      routes: ({ names, rpc, hasClients }) => {
        if (hasClients) rpc.serve(STREAM_READERS_SERVICE, streamReadersServer(streams.readers))
        return streamRoutes({
          admin: new StreamAdmin({ streams, names, clock }),
          history: new StreamHistory(store, clock, context.meter),
          meter: context.meter,
          fields: new FieldQueries(store, clock, context.scheduler),
          clock,
          log,
          names,
          readers: new ReaderSearch({ nodes: rpc.client(STREAM_READERS_SERVICE), inbox, store, clock }),
        })
      },
      collect: (sink) => streams.collect(sink),
      stop: () => streams.stop(),
    } satisfies RunningFeature
  },
} satisfies FeatureDescriptor

function configurationOf({ catalog }: StreamNode): FeatureConfiguration {
  return {
    apply: (config, emptyLimits) => catalog.configure(config.streams, emptyLimits),
    applied: (msMax) => catalog.configured(msMax),
    pending: () => catalog.notInEffect(),
    conflicts: (config) => catalog.conflicts(config.streams),
    warnings: (before, after) =>
      Object.entries(before.streams)
        .filter(([name, { tenant }]) => after.streams[name]?.tenant !== tenant)
        .map(([name]) => `streams.${name}: keeps recording; delete it and its messages with \`flockmq streams delete\``)
        .concat(catalog.warnings()),
  }
}

/** A tenant's keys in the `stream` key space. */
function tenantRecords({ catalog, store, removal }: StreamNode): TenantData {
  return {
    async count(tenant) {
      let streamMessages = 0
      for (const stream of catalog.list(tenant)) {
        for (const { messages } of await store.status(stream).catch(noneIfAbsent)) streamMessages += messages
      }
      return { streamMessages }
    },
    remove: (tenant) => removal.advance(tenant),
    forget: (tenant) => removal.forget(tenant),
  }
}

function noneIfAbsent(error: unknown): [] {
  if (error instanceof BrokerError && error.code === 'NOT_FOUND') return []
  throw error
}
