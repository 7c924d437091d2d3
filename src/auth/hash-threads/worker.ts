/** The entry point of a thread that computes slow password hashes. An error ends the thread. */
import { parentPort } from 'node:worker_threads'
import { bcrypt } from 'hash-wasm'
import { BCRYPT_PASSWORD_BYTES_MAX, deriveNatively, type HashJob } from './derive.ts'

parentPort!.on('message', async (job: HashJob) => parentPort!.postMessage(await derive(job)))

async function derive(job: HashJob): Promise<Uint8Array> {
  if (job.kind !== 'bcrypt') return deriveNatively(job)!
  const { salt, hashBytes, log2Cost: costFactor } = job
  const password = job.password.subarray(0, BCRYPT_PASSWORD_BYTES_MAX)
  return (await bcrypt({ password, salt, costFactor, outputType: 'binary' })).slice(0, hashBytes)
}
