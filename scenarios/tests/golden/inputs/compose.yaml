services:
  schema: { image: absent, command: ["true"] }
  db:
    image: absent
    command: serve --mode ${MODE:-safe}
    environment: { LEVEL: "${LEVEL:-1}", PRICE: "$$5" }
    volumes: ["data:/data"]
    healthcheck: { test: [CMD, ping, db], interval: 5s }
    depends_on: { schema: { condition: service_completed_successfully } }
  client: { image: absent, command: [load, db], depends_on: [db] }
volumes: { data: {} }
