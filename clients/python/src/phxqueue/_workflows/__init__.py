"""The durable steps behind `message.step`, and their journal. Start with `steps` and `workflow`."""
