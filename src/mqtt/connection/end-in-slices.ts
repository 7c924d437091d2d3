import type { Clock } from '../../base/time/clock.ts'
import { LINGER_MS, TLS_RECORD_BYTES, type Transport } from '../listener/contract.ts'

/**
 * Ends a TLS transport after `rest`. TLS copies all that it is given, and a closed connection has no account, so it gets one
 * slice at a time. Like any closing transport, it ignores input, and its peer has {@link LINGER_MS} to read.
 */
export function endInSlices(transport: Transport, rest: Buffer[], clock: Pick<Clock, 'after'>): void {
  const cancel = clock.after(LINGER_MS, () => transport.destroy())
  rest.reverse()
  const write = (): void => {
    while (transport.writableBytes < TLS_RECORD_BYTES) {
      const bytes = rest.pop()
      if (bytes === undefined) {
        cancel()
        return transport.end()
      }
      if (bytes.length > TLS_RECORD_BYTES) rest.push(bytes.subarray(TLS_RECORD_BYTES))
      transport.write(bytes.subarray(0, TLS_RECORD_BYTES))
    }
  }
  transport.onData = () => {}
  transport.onDrain = write
  transport.resume()
  write()
}
