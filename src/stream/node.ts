import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { KeySpace } from '../kv/client/client.ts'
import { TenantWalk } from '../kv/client/tenant-walk.ts'
import type { StepResponse } from '../kv/range/tenant-removal.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import { type CatalogOptions, StreamCatalog } from './catalog/index.ts'
import type { StoredBytes, StreamStore } from './contract.ts'
import { StreamObserver } from './observer.ts'
import type { StreamRanges } from './ranges.ts'
import { StreamReaders, type StreamReadersOptions } from './read/readers.ts'
import { RetentionDriver, type RetentionParts } from './retention-driver.ts'
import { commandBytes } from './store/codec.ts'
import { type StreamCoprocessor, streamCoprocessor } from './store/coprocessor.ts'
import { tenantSpan } from './store/schema.ts'
import { StreamStoreClient } from './store-client.ts'

export interface StreamNodeOptions
  extends Omit<CatalogOptions, 'store'>,
    Omit<StreamReadersOptions, 'store' | 'catalog'>,
    Pick<RetentionParts, 'led'> {
  serve(
    coprocessor: StreamCoprocessor,
    observer: StreamObserver,
    options: { commandBytes: typeof commandBytes },
  ): StreamRanges
  space: KeySpace
}

/** The streams of one node: its replicas and their client, the catalog, and the readers. */
export class StreamNode implements MetricSource {
  readonly store: StreamStore
  readonly catalog: StreamCatalog
  readonly bytes: RangeBytes
  readonly readers: StreamReaders
  /** Removes all keys of a tenant. Its streams must have been deleted from the catalog. */
  readonly removal: TenantWalk
  readonly #retention: RetentionDriver
  readonly #observer = new StreamObserver()

  constructor(options: StreamNodeOptions) {
    const observer = this.#observer
    this.bytes = observer.bytes
    const ranges = options.serve(streamCoprocessor, observer, { commandBytes })
    const store = new StreamStoreClient(ranges, options.space, observer, options.led)
    this.store = store
    this.removal = new TenantWalk<Uint8Array>(async (name, key) => {
      if (!(await options.space.confirm())) return null
      const response = await ranges.mutate(key ?? tenantSpan(name).start, { type: 'remove-tenant', name })
      return (response as StepResponse).next
    })
    this.catalog = new StreamCatalog({ ...options, store })
    this.readers = new StreamReaders({ ...options, store, catalog: this.catalog })
    const { repairer, meter } = this.catalog
    observer.onBytes = (stream, bytes) => meter.add(stream, bytes)
    store.onAbsent = ({ id }) => repairer.check(id, 0)
    this.#retention = new RetentionDriver({ ...options, ranges, observer, repairer })
    this.catalog.watch((changed) => this.#retention.catalogChanged(changed))
  }

  /** Returns what the streams of a tenant, or of all, store on this node: one item for each stream and range. */
  localBytes(only?: string): StoredBytes[] {
    const all = [...this.#observer.storedBytes.values()].flatMap((streams) => [...streams.values()])
    return only === undefined ? all : all.filter(({ tenant }) => tenant === only)
  }

  start(): void {
    this.catalog.start()
  }

  stop(): void {
    this.#retention.stop()
    this.readers.stop()
    this.catalog.stop()
  }

  collect(sink: MetricSink): void {
    this.catalog.collect(sink)
    this.readers.collect(sink, this.catalog.meter.withSeries())
  }
}
