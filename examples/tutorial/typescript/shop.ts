// shop.ts
import { setTimeout } from "node:timers/promises";
import { Holdfast } from "holdfast-sdk";

export const app = new Holdfast();

export interface Order {
  items: string[];
  total: number;
}

export function reserve(order: Order) {
  console.log(`reserving ${order.items.join(", ")}`);
}

export function charge(order: Order, key: string) {
  console.log(`charging ${order.total} with the key ${key}`);
  if (process.env.CRASH) process.exit(1);
  return `paid ${order.total}`;
}

export async function bookParcel(item: string) {
  console.log(`booking ${item}`);
  await setTimeout(500);
  console.log(`booked ${item}`);
}

export function checkFraud(order: Order) {
  console.log(`checking an order of ${order.total} for fraud`);
}
