module "minimal" {
  source       = "../../aws/examples/minimal"
  image        = "123456789012.dkr.ecr.eu-central-1.amazonaws.com/team/kai:v1"
  vpc_id       = aws_vpc.test.id
  subnet_ids   = aws_subnet.test[*].id
  client_cidrs = [aws_vpc.test.cidr_block]
}
