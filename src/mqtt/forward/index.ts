export { Deliveries, type DeliveriesOptions } from './forwarder.ts'
