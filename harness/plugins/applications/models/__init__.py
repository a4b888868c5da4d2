"""The model that predicts the replies to an application's recorded commands."""
