/**
 * Translates between the Diagnostics service and the JSON control requests of nodes that predate it, in both
 * directions. The fields have the same names in both. Only the events of a trace differ.
 */

import type { DiagnosticsRpc, ReadTraceResponse } from '../../rpc/generated/diagnostics.ts'
import type { CallContext, LegacyAdapter, Stub } from '../../rpc/index.ts'
import type { LegacyControl } from '../../rpc/legacy-control.ts'
import type { TracedEvent } from '../sessions/trace.ts'
import { fromTraceEvent, toTraceEvent } from './trace-events.ts'

type LegacyEvents = Omit<ReadTraceResponse, 'events'> & { events: TracedEvent[] }

/** Calls an older node. */
export function legacyDiagnosticsAdapter(control: Pick<LegacyControl, 'request'>): LegacyAdapter<DiagnosticsRpc> {
  return (node) => {
    const send = <Response>(ask: string, fields: object, call: CallContext) =>
      control.request(node, { ask, ...fields }, call.deadlineMs) as Promise<Response>
    return {
      beginTrace: (request, call) => send('trace-begin', request, call),
      async readTrace(request, call) {
        const response = await send<LegacyEvents>('trace-read', request, call)
        return { ...response, events: response.events.map(toTraceEvent) }
      },
      endTrace: (request, call) => send('trace-end', request, call),
      listTraces: (request, call) => send('trace-list', request, call),
      listStoredTenants: (request, call) => send('tenants-stored', request, call),
    }
  }
}

/** Serves the requests of older nodes from this node's instance, which validates them. */
export function serveLegacyDiagnostics(control: Pick<LegacyControl, 'handle'>, local: Stub<DiagnosticsRpc>): void {
  control.handle('trace-begin', (request: object) => local.beginTrace(request))
  control.handle('trace-read', async (request: object): Promise<LegacyEvents> => {
    const response = await local.readTrace(request)
    return { ...response, events: response.events.map(fromTraceEvent) }
  })
  control.handle('trace-end', (request: object) => local.endTrace(request))
  control.handle('trace-list', (request: object) => local.listTraces(request))
  control.handle('tenants-stored', (request: object) => local.listStoredTenants(request))
}
