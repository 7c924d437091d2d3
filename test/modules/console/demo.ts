/** `npm run console:demo`: runs three nodes with sample data until it is interrupted. */
import { DemoCluster, TOKEN } from './demo-cluster.ts'
import { populate } from './demo-data.ts'

const cluster = new DemoCluster(5000)
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
  process.on(signal, () => void cluster.stop().then(() => process.exit(0)))
}
try {
  await cluster.start()
  await populate(cluster)
} catch (error) {
  await cluster.stop()
  throw error
}
for (const node of cluster.nodes) console.log(`${node.name}     ${node.api}/console/  ${node.mqttUrl}  pid ${node.pid}`)
console.log(`token  ${TOKEN}\nPress Ctrl-C, or stop pid ${process.pid}, to end the demo and delete its data.`)
